package table

import (
	"context"
	"errors"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// GetVersioned returns the value of key and its version, see [skiff.DB.GetVersioned]. With a
// [*DecodeError] it still returns the version, so that [Table.CompareAndSwap] can replace the row.
func (t *Table[K, V]) GetVersioned(ctx context.Context, key K) (value V, version uint64, err error) {
	value, err = t.get(key, func(k []byte) (v []byte, err error) {
		v, version, err = t.db.GetVersioned(ctx, k)
		return v, err
	}, ignoreRow)
	if err == skiff.ErrNotFound {
		version = 0 // also for a hidden row
	}
	return value, version, err
}

// CompareAndSwap sets the value of key if it has the given version, and returns the new version.
// Version 0 means that the key does not exist. If the version differs, the error is
// [skiff.ErrConflict]. No retry helps after a [*DuplicateError], so here that matches
// [skiff.ErrRejected], but not ErrConflict.
//
// To keep the fields that V lacks (see [Table]), it first reads the row, which costs a client a
// round trip. It skips that for version 0, and if V has no fields.
func (t *Table[K, V]) CompareAndSwap(
	ctx context.Context, key K, version uint64, value V,
) (newVersion uint64, err error) {
	k, v, err := t.encodeKeyAndValue(key, value)
	if err != nil {
		return 0, err
	}

	stored, err := t.readVersion(ctx, k, version)
	if err != nil {
		return 0, err
	}
	r, err := t.newRow(k, v, value, stored, func() ([]byte, error) { return t.valueAt(ctx, k, version) })
	if err != nil {
		return 0, err
	}

	if r.declared != nil {
		newVersion, err = t.swapIndexed(ctx, r.replacing(stored), version)
	} else {
		newVersion, err = until(t.db, r.deadline).CompareAndSwap(ctx, k, version, r.value)
	}
	if version == 0 && t.hidesExpired() && isVersionConflict(err) {
		newVersion, err = t.replaceExpired(ctx, r, err)
	}
	if duplicate, ok := errors.AsType[*DuplicateError](err); ok { // callers retry after ErrConflict
		err = &skiff.Error{Op: "compare and swap", Kind: skiff.ErrRejected, Err: lastingDuplicate{duplicate}}
	}
	return newVersion, err
}

// valueAt returns the value that a swap of a version would replace. It is nil for version 0.
func (t *Table[K, V]) valueAt(ctx context.Context, k []byte, version uint64) ([]byte, error) {
	if version == 0 {
		return nil, nil
	}

	stored, current, err := t.db.WithConsistency(skiff.LinearizableReads).GetVersioned(ctx, k)
	switch {
	case err != nil && err != skiff.ErrNotFound:
		return nil, failedRead(err)
	case current != version:
		return nil, versionConflict(k, version)
	}
	return stored, nil
}

// CompareAndDelete removes key if it has the given version. If the version differs, the error is
// [skiff.ErrConflict].
func (t *Table[K, V]) CompareAndDelete(ctx context.Context, key K, version uint64) error {
	err := t.deleteIf(ctx, key, func(k []byte) skiff.Condition { return skiff.IfVersion(k, version) })
	if version == 0 && t.hidesExpired() && errors.Is(err, skiff.ErrConflict) {
		return t.deleteExpired(ctx, key, err)
	}
	return err
}

// DeleteExisting removes key, or returns [skiff.ErrNotFound]. Of several concurrent calls only one
// succeeds.
func (t *Table[K, V]) DeleteExisting(ctx context.Context, key K) error {
	if t.hidesExpired() {
		return t.deleteUnexpired(ctx, key)
	}
	err := t.deleteIf(ctx, key, skiff.IfPresent)
	if errors.Is(err, skiff.ErrConflict) {
		return skiff.ErrNotFound
	}
	return err
}

func (t *Table[K, V]) deleteIf(ctx context.Context, key K, condition func([]byte) skiff.Condition) error {
	k, err := t.Key(key)
	if err != nil {
		return err
	}

	batch := new(leveldb.Batch)
	batch.Delete(k)
	_, err = t.db.WriteIf(ctx, batch, condition(k))
	return err
}
