package storage

import (
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// openUpstream returns a plain goleveldb whose rows are all in tables.
func openUpstream(t *testing.T, o *opt.Options, rows int) *leveldb.DB {
	t.Helper()
	db, err := leveldb.Open(storage.NewMemStorage(), o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() }) // fails if the test has closed it
	for i := range rows {
		require.NoError(t, db.Put(rowKey(i), nil, nil))
	}
	require.NoError(t, db.CompactRange(util.Range{}))
	return db
}

func TestUpstreamListingTablesIsQuadratic(t *testing.T) {
	const tables = 500
	db := openUpstream(t, &opt.Options{BlockSize: 1, CompactionTableSize: 1}, tables)
	var text string
	var err error
	allocated := bytesAllocatedBy(func() { text, err = db.GetProperty("leveldb.sstables") })
	require.NoError(t, err)
	// On average, half of the text is copied for each table.
	if copies := allocated / uint64(len(text)); copies < tables/4 {
		t.Errorf("fixed upstream: the list of %d tables allocates only %d times its size", tables, copies)
	}
}
