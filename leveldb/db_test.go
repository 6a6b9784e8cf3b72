package leveldb

import (
	"testing"

	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// Until 2021, goleveldb returned an empty value as a non-nil slice. Programs that require such a
// version rely on that.
func TestEmptyValueIsNotNil(t *testing.T) {
	db, err := Open(storage.NewMemStorage(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if err := db.Put([]byte("k"), nil, nil); err != nil {
		t.Fatal(err)
	}
	check := func(from Reader) {
		t.Helper()
		if value, err := from.Get([]byte("k"), nil); value == nil || err != nil {
			t.Errorf("%T returns %#v, %v", from, value, err)
		}
		if value, err := from.Get([]byte("missing"), nil); value != nil || err != ErrNotFound {
			t.Errorf("%T returns %#v, %v for a missing key", from, value, err)
		}
	}
	check(db)
	if err := db.CompactRange(util.Range{}); err != nil {
		t.Fatal(err)
	}
	check(db)
	snapshot, err := db.GetSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Release()
	check(snapshot)
	tr, err := db.OpenTransaction()
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Discard()
	check(tr)
}
