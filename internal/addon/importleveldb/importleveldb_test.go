package importleveldb_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/importleveldb"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func bubble(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// directory returns a goleveldb that write has filled.
func directory(t testing.TB, o *opt.Options, write func(db *leveldb.DB)) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "db")
	db, err := leveldb.OpenFile(dir, o)
	require.NoError(t, err)
	write(db)
	require.NoError(t, db.Close())
	return dir
}

func put(t testing.TB, db *leveldb.DB, pairs map[string]string) {
	t.Helper()
	b := new(leveldb.Batch)
	for k, v := range pairs {
		b.Put([]byte(k), []byte(v))
	}
	require.NoError(t, db.Write(b, nil))
}

// pairs returns an iterator's contents, and releases the iterator.
func pairs(t testing.TB, it iterator.Iterator) map[string]string {
	t.Helper()
	defer it.Release()
	all := map[string]string{}
	for it.Next() {
		all[string(it.Key())] = string(it.Value())
	}
	require.NoError(t, it.Error())
	return all
}

func wantPairs(t testing.TB, db *skiff.DB, want map[string]string) {
	t.Helper()
	if got := pairs(t, db.NewIterator(nil, nil)); !maps.Equal(got, want) {
		t.Errorf("the cluster has %d keys, want %d: %.300q", len(got), len(want), fmt.Sprint(got))
	}
}

// Load copies every key of the source, and keeps the keys that the cluster already had.
func TestLoad(t *testing.T) {
	testmode.OnlyFull(t)
	many := map[string]string{}
	random := rand.NewChaCha8([32]byte{1})
	for i := range 3000 {
		value := make([]byte, i%1500)
		_, _ = random.Read(value)
		many[fmt.Sprintf("key-%04d", i)] = string(value)
	}

	for name, test := range map[string]struct {
		options *opt.Options
		pairs   map[string]string
		change  func(t *testing.T, db *leveldb.DB)
	}{
		"empty":        {},
		"one key":      {pairs: map[string]string{"a": "1"}},
		"empty key":    {pairs: map[string]string{"": "1", "\x00": "2"}},
		"empty value":  {pairs: map[string]string{"a": ""}},
		"binary keys":  {pairs: map[string]string{"\x00\x00": "\x00", "\xff\xff\xff": "\xff", "\x01skiff": "a\nb"}},
		"many":         {pairs: many},
		"uncompressed": {options: &opt.Options{Compression: opt.NoCompression}, pairs: many},
		"large value":  {pairs: map[string]string{"a": strings.Repeat("a", 5<<20), "b": strings.Repeat("b", 8<<20)}},
		"small tables": {options: &opt.Options{WriteBuffer: 10_000, CompactionTableSize: 10_000}, pairs: many},
		"in tables": {pairs: many, change: func(t *testing.T, db *leveldb.DB) {
			require.NoError(t, db.Delete([]byte("key-0007"), nil))
			require.NoError(t, db.Put([]byte("key-0008"), []byte("new"), nil))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				want := maps.Clone(test.pairs)
				if want == nil {
					want = map[string]string{}
				}
				dir := directory(t, test.options, func(db *leveldb.DB) {
					put(t, db, test.pairs)
					if test.change != nil {
						test.change(t, db)
						want = pairs(t, db.NewIterator(nil, nil))
					}
				})

				db := skifftest.New(t, 1).Client()
				require.NoError(t, db.Put([]byte("own"), []byte("x"), nil))
				want["own"] = "x"

				done, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
				require.NoError(t, err)
				if loaded := int64(len(want) - 1); done.Keys != loaded { // all but the cluster's own key
					t.Errorf("%d keys are reported, want %d", done.Keys, loaded)
				}
				if done.Total != done.Bytes {
					t.Errorf("%d bytes are reported as loaded, want all %d", done.Bytes, done.Total)
				}
				if done.Resumed || done.Changed {
					t.Errorf("resumed: %t, changed: %t; want neither", done.Resumed, done.Changed)
				}
				wantPairs(t, db, want)
			})
		})
	}
}
