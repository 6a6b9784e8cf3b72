package table

import "context"

// GetVersioned returns the value of key and its version, see [skiff.DB.GetVersioned]. With a
// [*DecodeError] it still returns the version, so that [Table.CompareAndSwap] can replace the row.
func (t *Table[K, V]) GetVersioned(ctx context.Context, key K) (value V, version uint64, err error) {
	value, err = t.get(key, func(k []byte) (v []byte, err error) {
		v, version, err = t.db.GetVersioned(ctx, k)
		return v, err
	})
	return value, version, err
}

// CompareAndSwap sets the value of key if it has the given version, and returns the new version.
// Version 0 means that the key does not exist. If the version differs, the error is
// [skiff.ErrConflict].
func (t *Table[K, V]) CompareAndSwap(ctx context.Context, key K, version uint64, value V) (newVersion uint64, err error) {
	k, v, err := t.encodeRow(key, value)
	if err != nil {
		return 0, err
	}
	return until(t.db, t.deadlineOf(value)).CompareAndSwap(ctx, k, version, v)
}
