package table

import (
	"cmp"
	"fmt"
	"iter"

	"github.com/skiffdb/skiff"
)

// Tx is a table within a transaction, see [Table.WithTx]. It reads the transaction's snapshot with
// the transaction's own writes on top. Like [skiff.Tx], it is safe for concurrent use.
type Tx[K, V any] struct {
	table *Table[K, V]
	tx    *skiff.Tx
	err   error // the error of WithTx; tx is then nil
}

// WithTx returns the table within a transaction of [skiff.DB.Update] or [skiff.DB.View]. The table
// keeps its own TTL or lease, condition, commit level and key space; [skiff.Tx.WithDB] has the
// details. So one transaction can write a row that expires and one that does not. In a
// transaction with a TTL or a lease, a put to a table without one fails with
// [skiff.ErrTTLUnspecified], unless the table has [skiff.DB.WithoutTTL] or [Table.WithExpiry].
//
// If the table is of another node or client than the transaction, or has another role, each method
// of the result fails with [skiff.ErrRejected]. See [Table.WithDB].
func (t *Table[K, V]) WithTx(tx *skiff.Tx) Tx[K, V] {
	bound, err := tx.WithDB(t.db)
	return Tx[K, V]{table: t, tx: bound, err: err}
}

// Get returns the value of key, or [skiff.ErrNotFound].
func (t Tx[K, V]) Get(key K) (zero V, _ error) {
	if t.err != nil {
		return zero, t.err
	}
	return t.table.get(key, t.tx.Get, t.remember)
}

// GetMany is [Table.GetMany] within the transaction. The absent keys are in its read set too.
func (t Tx[K, V]) GetMany(keys ...K) ([]Row[K, V], error) {
	if t.err != nil {
		return nil, t.err
	}
	return t.table.getMany(keys, t.tx.GetMany, t.remember)
}

// Has reports whether key exists. It decodes the value only with [Table.WithExpiry].
func (t Tx[K, V]) Has(key K) (bool, error) {
	if t.err == nil && t.table.hidesExpired() {
		return existence(t.table.get(key, t.tx.Get, ignoreRow))
	}

	k, err := t.table.Key(key)
	if err = cmp.Or(t.err, err); err != nil {
		return false, err
	}
	return t.tx.Has(k)
}

// Put sets the value of key. If the transaction has got the row from a table, and has not deleted
// it since, Put keeps the fields that V lacks; see [Table].
//
// A unique index checks each put at once. To move a key between rows, first take it from the old one.
func (t Tx[K, V]) Put(key K, value V) error {
	k, v, err := t.table.encodeKeyAndValue(key, value)
	if err = cmp.Or(t.err, err); err != nil {
		return err
	}

	stored, err := t.readBefore(k)
	if err != nil {
		return err
	}
	r, err := t.table.newRow(k, v, value, stored, func() ([]byte, error) { return t.valueIfRead(k) })
	if err != nil {
		return err
	}

	if r.declared != nil && !indexHooks.HasWritten(t.tx, k) { // otherwise stored is the transaction's own
		r = r.replacing(stored)
	}
	return putRow(t.tx, t.table.db, r)
}

// valueIfRead returns the current value of a row that is in the read set, or else nil.
func (t Tx[K, V]) valueIfRead(k []byte) ([]byte, error) {
	if !indexHooks.HasRead(t.tx, k) {
		return nil, nil
	}

	row, err := readRow(t.tx, k)
	if err != nil {
		return nil, err
	}
	return row.bytes()
}

// Insert sets the value of a new key. If the key exists, the error is [skiff.ErrConflict].
// [skiff.DB.Update] returns it like any other error of its function, without a retry.
func (t Tx[K, V]) Insert(key K, value V) error {
	r, err := t.table.encodeRow(key, value)
	if err = cmp.Or(t.err, err); err != nil {
		return err
	}

	exists, err := t.tx.Has(r.key)
	if exists && t.table.hidesExpired() {
		exists, err = t.Has(key)
	}
	switch {
	case err != nil:
		return err
	case exists:
		return &skiff.Error{Op: "insert", Kind: skiff.ErrConflict, Err: fmt.Errorf("key %.200q exists", r.key)}
	}

	return putRow(t.tx, t.table.db, r)
}

// Delete removes key. Deleting a key that does not exist is not an error.
func (t Tx[K, V]) Delete(key K) error {
	k, err := t.table.Key(key)
	if err = cmp.Or(t.err, err); err != nil {
		return err
	}
	return t.tx.Delete(k)
}

// Scan is [Table.Scan] within the transaction. A loop does not see the writes made after it
// started. Only the part of the range that the loop has covered can cause a conflict.
func (t Tx[K, V]) Scan(r Range[K]) iter.Seq2[Row[K, V], error] {
	return t.table.rows(t.walk(r, nil), t.remember)
}

// ScanAfter is [Table.ScanAfter] within the transaction.
func (t Tx[K, V]) ScanAfter(key K, r Range[K]) iter.Seq2[Row[K, V], error] {
	return t.table.rows(t.walk(r, &key), t.remember)
}

// Count returns the number of rows in a range, at most r.Limit if that is set. Unlike in
// [Table.Count], a client always receives the values.
func (t Tx[K, V]) Count(r Range[K]) (int64, error) {
	return countRows(t.walk(r, nil))
}

// DeleteRange is [Table.DeleteRange] within the transaction. It is atomic, so the deletions must fit
// into [skiff.Limits.MaxBatchSize]. A transaction with [skiff.StaleReads] that finds no row, and
// writes nothing else, can miss recent rows.
func (t Tx[K, V]) DeleteRange(r Range[K]) (deleted int64, err error) {
	if err := r.refuseLimit(); err != nil {
		return 0, err
	}

	t.table = t.table.WithExpiry(nil) // delete expired rows too, as Table.DeleteRange does
	for it, err := range t.walk(r, nil) {
		if err != nil {
			return deleted, err
		}
		if !t.table.ownsKey(it.Key()) {
			continue
		}
		if err := t.tx.Delete(it.Key()); err != nil {
			return deleted, err
		}
		deleted++
	}
	return deleted, nil
}

// walk is Table.walk with the transaction's iterator and context.
func (t Tx[K, V]) walk(r Range[K], after *K) iter.Seq2[rawRow, error] {
	if t.err != nil {
		return func(yield func(rawRow, error) bool) { yield(nil, t.err) }
	}
	return t.table.walk(hooks.Context(t.tx), r, after, t.tx.NewIterator)
}
