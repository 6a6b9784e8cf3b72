// Package storage implements the state store: a goleveldb database that holds the replicated state.
// User data and the state machine's own records (system keys) are written in the same atomic
// batches.
//
// Writes are normally not synced. Applied entries are also in the Raft log, which is synced, so
// after a crash the node reapplies the lost suffix. A crash must never lose a write while keeping a
// later write, see journal.go. [Store.Mark] syncs.
package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/cache"
	"github.com/syndtr/goleveldb/leveldb/filter"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/storage/goleveldb"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Store is a state store. All methods are safe for concurrent use, except that only one goroutine
// may write.
type Store struct {
	db        *leveldb.DB
	path      string  // the store's directory, for errors
	truncated []error // see TruncatedFiles
	files     storage.Storage
	remove    func() error // removes the files after they were closed

	// mu keeps db open during operations: they hold it for reading, Close for writing.
	mu     sync.RWMutex
	closed bool

	free       func() (bytes int64, known bool) // free space on the store's disk
	unflushed  *unflushedBytes                  // size of the journals
	tables     *liveTables                      // see Tables
	indexBytes *atomic.Int64                    // of the open tables' indexes and filters
	options    *opt.Options                     // those of db; nil in a read-only store
	tableSize  int64                            // target size of a table, in bytes
	blockLRU   cache.Cacher                     // growing or fixed; nil if the store owns no block cache
	blockCache *growingCache                    // nil if the block cache has a fixed size
	values     *valueCache                      // has no capacity beside a small fixed block cache

	overrun atomic.Bool // the file overrunMarker exists

	marked atomic.Pointer[Position] // see Marked

	writing  chan struct{} // a lock that is held during each write, see rewrite
	onDamage *damageHook
	failure  *failure
	throttle writeThrottle

	compacting sync.RWMutex // read-locked during a manual compaction, write-locked to close db
	manual     manualCompactions
	deletions  deletionSample
	reclaimer  reclaimer
	samples    sampleCache
	readStats  readStats
	background sync.WaitGroup // the store's own goroutines, which exit when ctx is canceled
	ctx        context.Context
	cancel     context.CancelFunc

	viewsMu sync.Mutex
	views   map[view]struct{} // to be released before db is closed
	retired bool              // close and remove the store when the last view is released
}

// view is a read view: a snapshot or an iterator.
type view interface {
	// abandon releases the view because the store is closing. Afterwards the view returns
	// leveldb.ErrClosed.
	abandon()
}

// Open opens the named store in root, and creates it if necessary.
func Open(root Root, name string, o *opt.Options) (*Store, error) {
	files, err := root.Open(name)
	if err != nil {
		return nil, fmt.Errorf("open state %s: %w", root.Path(name), err)
	}

	s, err := openFiles(files, root.Path(name), o)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open state %s: %w", root.Path(name), err), files.Close())
	}

	s.remove = func() error { return root.Remove(name) }
	s.free = root.Free
	return s, nil
}

// OpenMemory returns an empty in-memory store.
func OpenMemory(o *opt.Options) (*Store, error) { return Open(NewMemoryRoot(), "", o) }

// openFiles opens a store on files, with crashSafeStorage in between. dir is the directory of the
// files, for errors.
func openFiles(files Files, dir string, o *opt.Options) (*Store, error) {
	stor := &crashSafeStorage{Files: files, path: dir, manifestLimit: manifestLimit(o)}
	o = effectiveOptions(o)
	growing := newGrowingCache(o)
	fixed := newFixedCache(o)
	db, err := openDB(stor, o)
	if err != nil {
		return nil, asDamageError(dir, stor.failure.withCause(err))
	}

	if d, ok := files.(dirFiles); ok {
		d.remover.enable()
	}

	s := wrapDB(db, files)
	s.options = o

	switch {
	case growing != nil:
		s.blockLRU = growing.Cacher
		s.blockCache = growing
		s.values = growing.values
		blockCaches.resize(growing, s.Size(), 0)
	case fixed != nil:
		s.blockLRU = fixed
		s.values.setCapacity(valueCapacityBeside(fixed))
	}

	s.path = dir
	s.truncated = stor.truncated
	s.throttle = newWriteThrottle(o)
	s.tableSize = int64(o.GetCompactionTableSize(0))

	// The store shares these with stor, which sees the I/O of goleveldb's background goroutines.
	s.failure = &stor.failure
	s.onDamage = &stor.onDamage
	s.unflushed = &stor.unflushed
	s.tables = &stor.tables
	s.indexBytes = &stor.indexBytes

	s.loadOverrun()
	s.scheduleReclaim()
	return s, nil
}

// openDB opens goleveldb with the effective options, after cleaning up an interrupted creation.
func openDB(stor storage.Storage, o *opt.Options) (*leveldb.DB, error) {
	if err := removeOrphanManifests(stor); err != nil {
		return nil, err
	}
	return goleveldb.Open(stor, effectiveOptions(o))
}

// wrapDB returns a Store for an open database. Its callbacks and counters are placeholders, which
// the caller may replace.
func wrapDB(db *leveldb.DB, files storage.Storage) *Store {
	s := &Store{
		db:       db,
		files:    files,
		failure:  new(failure),
		onDamage: new(damageHook),
		remove:   func() error { return nil },
		views:    map[view]struct{}{},
	}
	s.free = func() (int64, bool) { return 0, false } // the free space is unknown
	s.unflushed, s.indexBytes = new(unflushedBytes), new(atomic.Int64)
	s.tables = new(liveTables)
	s.values = new(valueCache)
	s.writing = make(chan struct{}, 1)
	s.tableSize = tableSize
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// TruncatedFiles returns an error for each journal or manifest whose unreadable tail was ignored
// when the store was opened. That is expected for unsynced writes after a crash; otherwise it
// indicates corruption. The Raft log still contains the lost writes, unless it was compacted.
func (s *Store) TruncatedFiles() []error { return s.truncated }

// removeOrphanManifests cleans up after a crash during the creation of a store, which leaves a
// manifest without a CURRENT file. goleveldb would treat that as corruption. If other files such as
// a journal exist, it really is corruption, and nothing is removed.
func removeOrphanManifests(stor storage.Storage) error {
	if _, err := stor.GetMeta(); !errors.Is(err, os.ErrNotExist) {
		return nil // goleveldb returns the error, if there is one
	}

	fds, err := stor.List(storage.TypeAll)
	if err != nil {
		return err
	}
	for _, fd := range fds {
		if fd.Type != storage.TypeManifest {
			return nil
		}
	}

	for _, fd := range fds {
		if err := stor.Remove(fd); err != nil {
			return err
		}
	}
	return nil
}

const (
	// writeBuffer is the memtable size, three times goleveldb's default. The larger it is, the less
	// often level 1 is rewritten. A start after a crash may have to replay that much.
	writeBuffer = 12 << 20
	// blockCacheSize is four times goleveldb's default: decoding a block costs more than
	// finding a key in it.
	blockCacheSize = 32 << 20
	// blockSize is the size of a table block, four times goleveldb's default. Large blocks compress
	// better, and speed up scans: moving to the next one costs as much as iterating over about twenty
	// keys. In return, an uncached get reads and decompresses more.
	blockSize = 16 << 10
	// tableSize is four times goleveldb's default, because compactions sync each table.
	tableSize = 8 << 20
	// l0CompactionTrigger is the number of tables in level 0, one per flush, that starts a
	// compaction into level 1. It is twice goleveldb's default, since each such compaction rewrites
	// most of level 1. In return, reads check the filters of more tables. A higher value makes gets
	// slow right after a burst of writes.
	l0CompactionTrigger = 8
	// l0SlowdownTrigger is the number of tables in level 0 at which [Store.Throttle] slows writes
	// down, and l0StopTrigger the number at which goleveldb stalls them. Both are high because
	// goleveldb first compacts the level that is furthest above its limit, and after a merge level
	// 1 can be twice its size. Level 0 has to wait for that compaction, but writes should not.
	l0SlowdownTrigger = l0CompactionTrigger * 4
	l0StopTrigger     = l0CompactionTrigger * 6
	// openTables is how many tables stay open if the process has enough descriptors, which covers
	// 32 GiB. Opening a table costs as much as a get.
	openTables = 4096
)

// Defaults returns the goleveldb options that are used if the user sets no options.
func Defaults() *opt.Options {
	return &opt.Options{
		Filter:                 filter.NewBloomFilter(10),
		WriteBuffer:            writeBuffer,
		BlockCacher:            growingCacher,
		BlockCacheCapacity:     blockCacheSize,
		OpenFilesCacheCapacity: min(openTables, descriptors.Plan().TablesPerStore()),
		BlockSize:              blockSize,

		CompactionTotalSize:           levelBase,
		CompactionTotalSizeMultiplier: levelRatio,
		CompactionTableSize:           tableSize,
		CompactionL0Trigger:           l0CompactionTrigger,
		WriteL0SlowdownTrigger:        l0SlowdownTrigger,
		WriteL0PauseTrigger:           l0StopTrigger,

		// A block's pooled buffer can be as large as a table, and the block cache is charged for the
		// whole buffer.
		DisableBufferPool: true,
	}
}

// effectiveOptions returns the user's options or the defaults, overriding the settings that the
// store depends on.
func effectiveOptions(user *opt.Options) *opt.Options {
	if user == nil {
		user = Defaults()
	}

	o := *user
	if hasDefaultLevels(&o) {
		o.CompactionTotalSizeMultiplierPerLevel = DefaultLevelMultipliers()
	}
	if o.OpenFilesCacheCapacity == 0 {
		o.OpenFilesCacheCapacity = min(opt.DefaultOpenFilesCacheCapacity, descriptors.Plan().Tables)
	}

	// A rotated manifest can lose the sequence number, and with it committed keys
	// (TestManifestRotationLosesKeys). manifestWriter bounds the manifest instead.
	o.MaxManifestFileSize = math.MaxInt64
	// Large batches must go through the journal too, so that all writes have a single order.
	o.DisableLargeBatchTransaction = true
	// A new table can reuse the file number of a removed table. The removed table's blocks must be
	// evicted from the cache by then (TestReusedFileNumberReturnsOldBlocks).
	o.BlockCacheEvictRemoved = true
	o.NoSync = false                // a table is complete only after its sync (tablewriter.go)
	o.DisableSeeksCompaction = true // the store merges level 0 itself (merge.go)
	// If writes stall while no compaction is due, goleveldb never resumes them.
	o.CompactionL0Trigger = max(o.GetCompactionL0Trigger(), 1)
	o.WriteL0PauseTrigger = max(o.GetWriteL0PauseTrigger(), o.CompactionL0Trigger)
	// Report corruption as an error instead of skipping it.
	o.Strict = opt.StrictManifest | opt.StrictBlockChecksum | opt.StrictCompaction |
		opt.StrictReader | opt.StrictJournalChecksum
	return &o
}

// Close closes the store. Open views return leveldb.ErrClosed from then on.
func (s *Store) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	s.mu.Unlock()
	s.OnFailure(nil)

	s.viewsMu.Lock()
	views := s.views
	s.views = map[view]struct{}{}
	s.viewsMu.Unlock()
	for v := range views {
		v.abandon()
	}

	s.cancel()
	s.compacting.Lock() // waits for running manual compactions
	s.emptyBlockCache()
	err := s.checkDamage(s.failure.withCause(s.db.Close()))
	s.compacting.Unlock()
	s.background.Wait()

	blockCaches.remove(s.blockCache)
	s.values.setCapacity(0) // so that gets fail from now on
	return errors.Join(err, s.files.Close())
}

// emptyBlockCache evicts all blocks of a closing store in linear time. goleveldb's Close takes
// quadratic time for that (TestUpstreamCloseIsQuadratic).
//
// The budget may raise the capacity again before db is closed. The cache stays empty anyway: all
// reads have returned, and compactions do not fill it.
func (s *Store) emptyBlockCache() {
	if s.blockLRU != nil {
		s.blockLRU.SetCapacity(0)
	}
}

// Closed reports whether the store has been closed.
func (s *Store) Closed() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.closed
}

// Retire closes the store and removes its directory as soon as no view is open. It is for a store
// that has been replaced.
func (s *Store) Retire() error {
	s.viewsMu.Lock()
	s.retired = true
	last := len(s.views) == 0
	s.viewsMu.Unlock()

	if last {
		return s.closeAndRemove()
	}
	return nil
}

// closeAndRemove closes the store, and removes its files.
func (s *Store) closeAndRemove() error { return errors.Join(s.Close(), s.remove()) }

// track registers an open snapshot or iterator, so that Close releases it, and a retired store
// stays open for it. The caller holds s.mu for reading, and has checked that the store is open.
func (s *Store) track(v view) {
	s.viewsMu.Lock()
	s.views[v] = struct{}{}
	s.viewsMu.Unlock()
}

// trackUnlessRetired is like track, for a view that is opened directly on the store and not from a
// snapshot. It returns false if the store has been replaced (see [Store.Retire]), because the
// store could close while the view is in use.
func (s *Store) trackUnlessRetired(v view) bool {
	s.viewsMu.Lock()
	defer s.viewsMu.Unlock()
	if s.retired {
		return false
	}
	s.views[v] = struct{}{}
	return true
}

// untrack unregisters a released snapshot or iterator. If the store has been replaced (see
// [Store.Retire]), and this was its last view, untrack closes the store and removes its files.
func (s *Store) untrack(v view) {
	s.viewsMu.Lock()
	_, tracked := s.views[v]
	delete(s.views, v)
	last := tracked && s.retired && len(s.views) == 0
	s.viewsMu.Unlock()

	if last {
		// There is no caller to return an error to. The next start removes leftover files.
		_ = s.closeAndRemove()
	}
}

// rlockIfOpen read-locks s.mu, which the caller must unlock. If the store is closed, it returns
// leveldb.ErrClosed without the lock.
func (s *Store) rlockIfOpen() error {
	s.mu.RLock()
	if s.closed {
		s.mu.RUnlock()
		return leveldb.ErrClosed
	}
	return nil
}

// Get returns a copy of a value and its version, or leveldb.ErrNotFound. The version is the index
// of the log entry that wrote the value. The state machine's own records (system keys) are not
// found.
func (s *Store) Get(key []byte, ro *opt.ReadOptions) ([]byte, uint64, error) {
	value, header, err := s.GetWithHeader(key, ro)
	return value, header.Version, err
}

// GetWithHeader is like Get, but returns the value's whole header.
func (s *Store) GetWithHeader(key []byte, ro *opt.ReadOptions) ([]byte, Header, error) {
	if err := s.rlockIfOpen(); err != nil {
		return nil, Header{}, err
	}
	defer s.mu.RUnlock()

	if keyspace.IsSystem(key) {
		return nil, Header{}, leveldb.ErrNotFound
	}

	s.countRead() // a hit counts too, because iterators rely on the merges that gets trigger
	if value, header, cached := s.values.get(key); cached {
		return value, header, nil
	}

	writes := s.values.writes.Load()
	value, header, err := s.splitGet(s.db.Get(key, ro))
	if err == nil && !ro.GetDontFillCache() {
		s.values.add(key, value, header, writes)
	}
	return value, header, err
}

// Version returns the version and the size of a value, or leveldb.ErrNotFound. Unlike Get, it does
// not copy the value, and key must not be a system key.
func (s *Store) Version(key []byte) (version uint64, size int, err error) {
	h, size, err := s.Header(key)
	return h.Version, size, err
}

// Header is like Version, but returns the value's whole header.
func (s *Store) Header(key []byte) (h Header, size int, err error) {
	if err := s.rlockIfOpen(); err != nil {
		return h, 0, err
	}
	defer s.mu.RUnlock()

	s.countRead()
	stored, err := s.db.Get(key, nil)
	if err == nil {
		err = checkHeader(stored)
	}
	if err != nil {
		return h, 0, s.checkDamage(err)
	}

	body, h := cutHeader(stored)
	if !h.Compressed {
		return h, len(body), nil
	}
	size, err = DecompressedSize(body)
	return h, size, s.checkDamage(err)
}

// Has reports whether key exists.
func (s *Store) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	if err := s.rlockIfOpen(); err != nil {
		return false, err
	}
	defer s.mu.RUnlock()

	if keyspace.IsSystem(key) {
		return false, nil
	}

	s.countRead()
	ret, err := s.db.Has(key, ro)
	return ret, s.checkDamage(err)
}

// GetProperty returns a property of goleveldb, such as "leveldb.stats".
func (s *Store) GetProperty(name string) (string, error) {
	if err := s.rlockIfOpen(); err != nil {
		return "", err
	}
	defer s.mu.RUnlock()

	// goleveldb panics on a level number that overflows an int.
	if level, ok := strings.CutPrefix(name, "leveldb.num-files-at-level"); ok && len(level) > 9 {
		return "", leveldb.ErrNotFound
	}
	return s.db.GetProperty(name)
}

// Stats fills in goleveldb's statistics. IORead includes the reads that measure the garbage.
func (s *Store) Stats(stats *leveldb.DBStats) error {
	if err := s.rlockIfOpen(); err != nil {
		return err
	}
	defer s.mu.RUnlock()

	if err := s.db.Stats(stats); err != nil {
		return err
	}
	stats.IORead += s.samples.bytesRead.Load()
	return nil
}

// Size returns the size of the tables on disk, 0 if the store is closed.
func (s *Store) Size() int64 {
	var stats leveldb.DBStats
	if s.Stats(&stats) != nil {
		return 0
	}
	return stats.LevelSizes.Sum()
}

// SizeOf estimates the size on disk of each key range, in bytes.
func (s *Store) SizeOf(ranges []util.Range) (leveldb.Sizes, error) {
	if err := s.rlockIfOpen(); err != nil {
		return nil, err
	}
	defer s.mu.RUnlock()

	stored := make([]util.Range, len(ranges))
	for i := range ranges {
		stored[i] = *withoutSystem(&ranges[i])
	}
	sizes, err := s.db.SizeOf(stored)
	return sizes, s.checkDamage(err)
}

// versionSize is the length of the version that precedes each stored value, except the values of
// system keys. The version is the index of the log entry that wrote the value, big-endian.
const versionSize = 8

// withoutSystem clips a range so that it excludes the system keys. A nil range means all other
// keys. The exported methods that take a range use it to hide the system keys, as Get and Has do.
func withoutSystem(r *util.Range) *util.Range {
	clipped := &util.Range{Start: []byte{keyspace.System + 1}}
	if r == nil {
		return clipped
	}

	if !keyspace.IsSystem(r.Start) {
		clipped.Start = r.Start
	}
	if r.Limit != nil {
		// goleveldb panics if the limit is below the start.
		clipped.Limit = slices.MaxFunc([][]byte{clipped.Start, r.Limit}, bytes.Compare)
	}
	return clipped
}

// splitGet splits the result of a goleveldb Get into value and header, and copies the value. With
// the buffer pool disabled, goleveldb returns a slice of a cached block, which other readers share.
func (s *Store) splitGet(stored []byte, getErr error) (value []byte, h Header, err error) {
	if err = getErr; err == nil {
		value, h, err = DecodeValue(stored)
	}
	switch {
	case err != nil:
		return nil, Header{}, s.checkDamage(err)
	case h.Compressed: // value is a copy already
		return value, h, nil
	}
	return append([]byte{}, value...), h, nil
}

// readOptions returns the user's read options, except that corruption is never skipped.
func readOptions(ro *opt.ReadOptions) *opt.ReadOptions {
	if ro == nil || ro.Strict&opt.StrictOverride == 0 {
		return ro
	}
	return &opt.ReadOptions{DontFillCache: ro.DontFillCache}
}

// checkHeader returns an error if a stored value is too short for its header.
func checkHeader(stored []byte) error {
	if !hasHeader(stored) {
		return fmt.Errorf("%w: stored value of %d bytes has no version", ErrCorrupt, len(stored))
	}
	return nil
}

// ErrCorrupt means that stored data is corrupt or unreadable.
var ErrCorrupt = errors.New("state is damaged")
