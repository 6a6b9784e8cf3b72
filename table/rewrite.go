package table

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table/internal/codec"
)

// This file makes each read-modify-write keep the fields that the table's type lacks.

// mergingCodec returns the built-in codec behind c, or nil if there is none, or if a V has no
// fields. A user's codec that embeds a built-in one may write anything, so it does not count.
func mergingCodec[V any](c Codec[V]) *codec.Codec {
	var builtIn *codec.Codec
	switch c.(type) {
	case JSON[V], *JSON[V], UncheckedJSON[V], *UncheckedJSON[V]:
		builtIn = &codec.JSON
	case StrictJSON[V], *StrictJSON[V]:
		builtIn = &codec.StrictJSON
	case Msgpack[V], *Msgpack[V]:
		builtIn = &codec.Msgpack
	default:
		return nil
	}

	if !builtIn.MayLackFields(reflect.TypeFor[V]()) {
		return nil
	}
	return builtIn
}

// keepUnknown returns the encoded value next with the fields of stored that V lacks. stored is nil
// if the write replaces the row.
func (t *Table[K, V]) keepUnknown(k, stored, next []byte) ([]byte, error) {
	if stored == nil {
		return next, nil
	}

	merged, err := t.merging.KeepUnknown(reflect.TypeFor[V](), stored, next)
	if err != nil {
		const remedy = "add the field to the type, or retire it: replace the row with Table.Put, " +
			"or with Delete and Put in a transaction"
		return nil, &skiff.Error{
			Op:   fmt.Sprintf("rewrite %.200q", k),
			Kind: skiff.ErrRejected,
			Err:  fmt.Errorf("%w; %s", err, remedy),
		}
	}
	return merged, nil
}

// readVersion returns the value that a row has at a version. It returns nil if there is nothing to
// keep, for example because the row no longer has that version.
func (t *Table[K, V]) readVersion(ctx context.Context, k []byte, version uint64) ([]byte, error) {
	if t.merging == nil || version == 0 {
		return nil, nil
	}

	// A version identifies its value, so any replica that has reached it will do.
	stored, current, err := t.db.WithConsistency(skiff.StaleReads).GetVersioned(ctx, k)
	if err != nil || current < version {
		stored, current, err = t.db.WithConsistency(skiff.LinearizableReads).GetVersioned(ctx, k)
	}

	switch {
	case errors.As(err, new(*skiff.Error)) && !errors.Is(err, skiff.ErrRejected):
		return nil, &skiff.Error{Op: "compare and swap", Kind: skiff.ErrNotApplied, Err: foreignCause{err}}
	case err != nil && err != skiff.ErrNotFound:
		return nil, err
	case current != version:
		return nil, nil
	}
	return stored, nil
}

// remember records that the transaction has returned a row to the caller.
func (t Tx[K, V]) remember(k, stored []byte) {
	if t.table.merging != nil {
		hooks.RememberRead(t.tx, k, stored)
	}
}

// readBefore returns the current value of a row that the transaction has read, or else nil.
func (t Tx[K, V]) readBefore(k []byte) ([]byte, error) {
	if t.table.merging == nil {
		return nil, nil
	}

	// A row that has expired since the caller got it still keeps its fields.
	stored, wasReturned, err := hooks.RecallRead(t.tx, k)
	if stored != nil && !wasReturned && t.table.hidesExpired() && t.table.hidesEncoded(k, stored) {
		return nil, nil
	}
	return stored, err
}
