package leveldb

import (
	"testing"

	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Until 2021, goleveldb returned an empty value as a non-nil slice. Programs that require such a
// version rely on that.
func TestEmptyValueIsNotNil(t *testing.T) {
	db, err := Open(storage.NewMemStorage(), nil)
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, db.Put([]byte("k"), nil, nil))

	check := func(from Reader) {
		t.Helper()
		if value, err := from.Get([]byte("k"), nil); value == nil || err != nil {
			t.Errorf("%T returns %#v, %v, want a value that is not nil", from, value, err)
		}
		if value, err := from.Get([]byte("missing"), nil); value != nil || err != ErrNotFound {
			t.Errorf("%T returns %#v, %v for a missing key, want nil and ErrNotFound", from, value, err)
		}
	}

	check(db)
	require.NoError(t, db.CompactRange(util.Range{}))
	check(db)

	snapshot, err := db.GetSnapshot()
	require.NoError(t, err)
	defer snapshot.Release()
	check(snapshot)

	tr, err := db.OpenTransaction()
	require.NoError(t, err)
	defer tr.Discard()
	check(tr)
}
