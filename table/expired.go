package table

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
)

// This file makes a row absent between its deadline and its deletion; see Table.WithExpiry.

func (t *Table[K, V]) hidesExpired() bool { return t.expires != nil }

// hides reports whether a row with this value counts as absent.
func (t *Table[K, V]) hides(value V) bool { return isPast(t.deadlineOf(value)) }

func isPast(deadline time.Time) bool { return !deadline.IsZero() && time.Now().After(deadline) }

// hidesEncoded is hides for a stored value.
func (t *Table[K, V]) hidesEncoded(k, v []byte) bool {
	value, err := t.decodeValue(k, bytes.Clone(v)) // a codec may keep its argument
	return err == nil && t.hides(value)
}

// existence turns the result of a Get into that of a Has. A row that does not decode exists.
func existence[V any](_ V, err error) (bool, error) {
	switch {
	case err == nil, errors.As(err, new(*DecodeError)):
		return true, nil
	case err == skiff.ErrNotFound:
		return false, nil
	}
	return false, err
}

// replaceExpired repeats an insert that has failed with a conflict, in case the row has expired.
func (t *Table[K, V]) replaceExpired(ctx context.Context, r encodedRow, conflict error) (uint64, error) {
	return t.checkAndWrite(ctx, r.key, func(tx *skiff.Tx, exists bool) error {
		if exists {
			return conflict
		}
		return putRow(tx, t.db, r)
	})
}

// deleteExpired repeats a deletion of version 0 that has failed with a conflict, in case the row has
// expired.
func (t *Table[K, V]) deleteExpired(ctx context.Context, key K, conflict error) error {
	k, err := t.Key(key)
	if err != nil {
		return err
	}

	_, err = t.checkAndWrite(ctx, k, func(tx *skiff.Tx, exists bool) error {
		if exists {
			return conflict
		}
		return tx.Delete(k)
	})
	return err
}

// deleteUnexpired is DeleteExisting for a table that hides expired rows.
func (t *Table[K, V]) deleteUnexpired(ctx context.Context, key K) error {
	k, err := t.Key(key)
	if err != nil {
		return err
	}

	_, err = t.checkAndWrite(ctx, k, func(tx *skiff.Tx, exists bool) error {
		if !exists {
			return skiff.ErrNotFound
		}
		return tx.Delete(k)
	})
	return err
}

// checkAndWrite runs write in a transaction, and tells it whether an unexpired row exists. The read
// is linearizable, since no commit validates it if write returns an error.
func (t *Table[K, V]) checkAndWrite(
	ctx context.Context, k []byte, write func(tx *skiff.Tx, exists bool) error,
) (version uint64, err error) {
	db := t.db.WithConsistency(skiff.LinearizableReads)
	return db.UpdateVersioned(ctx, func(tx *skiff.Tx) error {
		row, err := readRow(tx, k)
		if err != nil {
			return err
		}
		return write(tx, row.found && !t.hidesEncoded(k, []byte(row.value)))
	})
}
