package storage

import (
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/cache"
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

// evictionCounter counts the calls of Evict.
type evictionCounter struct {
	cache.Cacher
	calls atomic.Int64
}

func (c *evictionCounter) Evict(n *cache.Node) {
	c.calls.Add(1)
	c.Cacher.Evict(n)
}

func TestUpstreamCloseIsQuadratic(t *testing.T) {
	const blocks = 4000
	evictions := &evictionCounter{Cacher: cache.NewLRU(8 << 20)}
	o := &opt.Options{BlockSize: 1, BlockCacher: opt.PassthroughCacher(evictions), DisableBufferPool: true}
	db := openUpstream(t, o, blocks)
	for i := range blocks {
		_, err := db.Get(rowKey(i), nil)
		require.NoError(t, err)
	}
	require.NoError(t, db.Close())
	// A hash bucket has up to 32 blocks. On average, a block is evicted for half of the buckets.
	if perBlock := evictions.calls.Load() / blocks; perBlock < blocks/32/4 {
		t.Errorf("fixed upstream: Close evicts each block only %d times", perBlock)
	}
}

// hungDeletion is a storage in which the deletion of a table waits for resume.
type hungDeletion struct {
	storage.Storage
	resume chan struct{}
}

func (s hungDeletion) Remove(fd storage.FileDesc) error {
	if fd.Type == storage.TypeTable {
		<-s.resume
	}
	return s.Storage.Remove(fd)
}

// awaitStack waits until a goroutine's stack has text, and reports whether that happened in time.
func awaitStack(text string) bool {
	stacks := make([]byte, 1<<20)
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), text) {
			return true
		}
	}
	return false
}

// closeAfterFlush closes db once no memtable flush is running. A flush ends with a send on a
// channel that Close closes, and goleveldb does not order the two (mpoolPut in db_state.go).
func closeAfterFlush(t *testing.T, db *leveldb.DB) {
	t.Helper()

	// CompactRange waits for a flush only if the memtable has a key.
	require.NoError(t, db.Put(rowKey(0), nil, nil))
	require.NoError(t, db.CompactRange(util.Range{}))

	require.NoError(t, db.Close())
}

func TestUpstreamRemovingTablesBlocksReads(t *testing.T) {
	stor := hungDeletion{Storage: storage.NewMemStorage(), resume: make(chan struct{})}
	db, err := leveldb.Open(stor, &opt.Options{WriteBuffer: 1 << 10})
	require.NoError(t, err)
	defer closeAfterFlush(t, db)
	var callers sync.WaitGroup
	defer callers.Wait()
	var done atomic.Bool
	defer done.Store(true)
	defer close(stor.resume)

	callers.Go(func() { // a compaction makes a table obsolete, and the next commit waits
		for i := 0; !done.Load(); i++ {
			_ = db.Put(rowKey(i%10), make([]byte, 100), nil)
		}
	})
	if !awaitStack("hungDeletion.Remove(") || !awaitStack("(*session).setVersion(") {
		t.Fatal("fixed upstream: no commit waits for the deletion")
	}
	callers.Go(func() { _, _ = db.Get([]byte("absent"), nil) })
	if !awaitStack("(*DB).Get(") {
		t.Error("fixed upstream: a get does not wait for the deletion")
	}
}
