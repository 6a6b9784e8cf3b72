package storage

import (
	"errors"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// This test shows why options sets BlockCacheEvictRemoved. When goleveldb removes the table with
// the highest number, the next file reuses that number, and the old table's cached blocks are
// served for the new table. Reads and compactions then miss keys, or return deleted data.
func TestReusedFileNumberReturnsOldBlocks(t *testing.T) {
	testmode.OnlyDeep(t)
	const rounds = 150
	user := &opt.Options{WriteBuffer: 4 << 20}
	if lost := keysBehindOldBlocks(t, user, rounds); lost > 0 {
		t.Logf("plain goleveldb: in %d of %d rounds a key is not found", lost, rounds)
	} else {
		t.Logf("plain goleveldb found all keys this time")
	}
	if lost := keysBehindOldBlocks(t, effectiveOptions(user), rounds); lost > 0 {
		t.Errorf("with our options a key is not found in %d of %d rounds", lost, rounds)
	}
}

// keysBehindOldBlocks writes a key in each round, after a table was read and then compacted away.
// It returns the number of rounds in which the key is not found.
func keysBehindOldBlocks(t *testing.T, o *opt.Options, rounds int) (lost int) {
	t.Helper()
	for range rounds {
		db, err := leveldb.Open(storage.NewMemStorage(), o)
		require.NoError(t, err)
		everything := util.Range{Start: []byte{}, Limit: []byte("z")}
		must := func(err error) {
			t.Helper()
			require.NoError(t, err)
		}
		key, other := []byte("key"), []byte("other")

		must(db.Delete(key, nil))
		transact(t, db, func(tr *leveldb.Transaction) error { return tr.Delete(key, nil) })
		_, _ = db.Get(key, nil)
		must(db.CompactRange(everything)) // leaves no table

		must(db.Put(key, []byte("value"), nil))
		must(db.Delete(other, nil))
		transact(t, db, func(*leveldb.Transaction) error { return nil })

		if _, err := db.Get(key, nil); err != nil {
			lost++
		}
		must(db.Close())
	}
	return lost
}

// transact flushes the memtable to a table, and then writes the changes of do to a second table.
func transact(t *testing.T, db *leveldb.DB, do func(*leveldb.Transaction) error) {
	t.Helper()
	tr, err := db.OpenTransaction()
	require.NoError(t, err)
	require.NoError(t, errors.Join(do(tr), tr.Commit()))
}
