package rangehash

import (
	"bytes"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/memdb"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func pairs(t *testing.T, keysAndValues ...string) *memdb.DB {
	t.Helper()
	db := memdb.New(comparer.DefaultComparer, 0)
	for i := 0; i < len(keysAndValues); i += 2 {
		require.NoError(t, db.Put([]byte(keysAndValues[i]), []byte(keysAndValues[i+1])))
	}
	return db
}

func hashOf(t *testing.T, db *memdb.DB, trim int, size int64) Hash {
	t.Helper()
	it := db.NewIterator(nil)
	defer it.Release()
	h, err := Of(t.Context(), it, trim, size)
	require.NoError(t, err)
	return h
}

func TestHashDependsOnPairsAlone(t *testing.T) {
	want := hashOf(t, pairs(t, "x/a", "1", "x/b", "2"), 2, 100)
	if want.Keys != 2 || want.Bytes != 4 || want.Next != nil {
		t.Errorf("got %+v, want 2 keys, 4 bytes and no Next", want)
	}
	if got := hashOf(t, pairs(t, "long/a", "1", "long/b", "2"), 5, 100); got.Sum != want.Sum {
		t.Error("the trimmed prefix affects the hash")
	}
	for _, other := range [][]string{{"x/a", "1"}, {"x/a", "1b", "x/", "2"}, {"x/a", "1", "x/b", "3"}, {"x/a1", "", "x/b", "2"}, {}} {
		if got := hashOf(t, pairs(t, other...), 2, 100); got.Sum == want.Sum {
			t.Errorf("%q has the same hash", other)
		}
	}
}

func TestHashOfAPart(t *testing.T) {
	db := pairs(t, "a", "1", "b", "2", "c", "3")
	if h := hashOf(t, db, 0, 3); h.Keys != 2 || !bytes.Equal(h.Next, []byte("c")) {
		t.Errorf("got %+v, want 2 keys and Next c", h)
	}
	if h := hashOf(t, db, 0, 0); h.Keys != 1 {
		t.Errorf("size 0: got %+v, want 1 key", h) // a caller that continues at Next must make progress
	}
	if h := hashOf(t, db, 0, 1); h.Keys != 1 || !bytes.Equal(h.Next, []byte("b")) {
		t.Errorf("got %+v, want 1 key and Next b", h)
	}
}
