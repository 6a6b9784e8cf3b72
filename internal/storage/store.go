// Package storage stores the replicated state in a goleveldb: user data, and in the same atomic
// batches the records of the state machine.
//
// Writes are not synced. Applied entries are also in the raft log, which is synced, so after a
// crash the node applies the lost tail again. But a crash must not lose writes in the middle, see
// journal.go. [Store.Mark] syncs.
package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/filter"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"sync/atomic"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/storage/goleveldb"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Store is one state. All methods are safe for concurrent use, except that only
// one goroutine may write.
type Store struct {
	db     *leveldb.DB
	place  string // its path, for errors
	cut    []error
	files  storage.Storage
	remove func() error // removes the files after they were closed

	// mu keeps db open during operations: they hold it for reading, Close for writing.
	mu     sync.RWMutex
	closed bool

	free      func() (bytes int64, known bool) // on its disk
	unflushed *atomic.Int64                    // bytes in the current journal
	tableSize int64
	blocks    *growingCache // nil if the block cache has a fixed size

	onDamage *damageHook
	failure  *failure
	pace     pace

	compacting sync.RWMutex // held for reading during a compaction that was asked for, for writing to close db
	manual     manualCompactions
	deletions  deletions
	merging    merging
	background sync.WaitGroup // the store's own goroutines, which end with ctx
	ctx        context.Context
	cancel     context.CancelFunc

	viewsMu sync.Mutex
	views   map[view]struct{} // to be released before db is closed
	retired bool              // close and remove the store when the last view is released
}

// view is a snapshot or an iterator.
type view interface {
	// abandon releases the view because the store closes. From then on the view returns
	// leveldb.ErrClosed.
	abandon()
}

// Open opens the state name in root, and creates it if necessary.
func Open(root Root, name string, o *opt.Options) (*Store, error) {
	files, err := root.Open(name)
	if err != nil {
		return nil, fmt.Errorf("open state %s: %w", root.Place(name), err)
	}
	s, err := openFiles(files, root.Place(name), o)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open state %s: %w", root.Place(name), err), files.Close())
	}
	s.remove, s.free = func() error { return root.Remove(name) }, root.Free
	return s, nil
}

// OpenMemory returns an empty state in memory.
func OpenMemory(o *opt.Options) (*Store, error) { return Open(NewMemoryRoot(), "", o) }

// OpenDir opens the state in a directory of its own, and creates it if necessary.
func OpenDir(path string, o *opt.Options) (*Store, error) {
	return Open(dirRoot(filepath.Dir(path)), filepath.Base(path), o)
}

func openFiles(files Files, place string, o *opt.Options) (*Store, error) {
	stor := &prefixSafe{Files: files, place: place}
	o = options(o)
	blocks := newGrowingCache(o)
	db, err := openDB(stor, o)
	if err != nil {
		return nil, damaged(place, stor.failure.explain(err))
	}
	s := wrap(db, files)
	s.blocks = blocks
	blockCaches.resize(blocks, s.Size())
	s.place, s.cut, s.failure, s.pace = place, stor.cut, &stor.failure, newPace(o)
	s.onDamage = &stor.onDamage
	s.unflushed, s.tableSize = &stor.unflushed, int64(o.GetCompactionTableSize(0))
	return s, nil
}

func openDB(stor storage.Storage, o *opt.Options) (*leveldb.DB, error) {
	if err := removeUnborn(stor); err != nil {
		return nil, err
	}
	return goleveldb.Open(stor, options(o))
}

func wrap(db *leveldb.DB, files storage.Storage) *Store {
	s := &Store{db: db, files: files, failure: new(failure), onDamage: new(damageHook), remove: func() error { return nil }, views: map[view]struct{}{}}
	s.free, s.unflushed = func() (int64, bool) { return 0, false }, new(atomic.Int64)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Cut returns an error for each file whose end could not be read, and was left out, when the store
// was opened. A crash causes that for unsynced writes; otherwise it is damage. The log still has
// these writes, unless it was truncated.
func (s *Store) Cut() []error { return s.cut }

// removeUnborn removes what is left if a crash interrupts goleveldb while it creates a state: a
// manifest without a CURRENT. goleveldb treats that as damage. If there is also a journal, it is
// damage.
func removeUnborn(stor storage.Storage) error {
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
	// writeBuffer is twice goleveldb's default. If the same keys are written again and again, that
	// halves what compaction writes. A start after a crash may have to read that much.
	writeBuffer = 8 << 20
	// blockCache is four times goleveldb's default: decoding a block costs more than
	// finding a key in it.
	blockCache = 32 << 20
	// block is four times goleveldb's default: moving to the next block costs as much as some
	// twenty keys. Reading a key that is not in the cache costs a fifth more.
	block = 16 << 10
	// firstLevel is the maximum size of level 1. Each compaction of level 0 rewrites most of it, and
	// no other compaction runs meanwhile. That is so for ascending keys, too: each table of level 0 also
	// has system keys, which are before those of users. goleveldb's default is 100 MiB: its
	// CompactionTotalSize is that of level 0, and levelRatio times as much that of level 1.
	firstLevel = 64 << 20
	levelRatio = 10
	// tableSize is four times goleveldb's default: compactions sync each table.
	tableSize = 8 << 20
	// flushes is how many tables of level 0, each from one flush, start a compaction into level 1.
	// It is twice goleveldb's default, since each such compaction rewrites most of level 1. In
	// return, reads check the filters of more tables. With more of them, gets right after many writes are slow.
	flushes = 8
	// slowFlushes is how many of them slow writes down (pace.go), and stopFlushes how many make goleveldb
	// stop them. It compacts the level that is furthest above its limit first, and after a merge level 1
	// can have twice its size. Until then level 0 has to wait, and so should not the writes.
	slowFlushes = flushes * 4
	stopFlushes = flushes * 6
	// openTables is how many tables stay open if the process has enough descriptors, which covers
	// 32 GiB. Opening a table costs as much as a get.
	openTables = 4096
)

// Defaults returns the options for a state whose user sets none.
func Defaults() *opt.Options {
	return &opt.Options{
		Filter:                 filter.NewBloomFilter(10),
		WriteBuffer:            writeBuffer,
		BlockCacher:            growingCacher,
		BlockCacheCapacity:     blockCache,
		OpenFilesCacheCapacity: min(openTables, descriptors.Plan().Tables),
		BlockSize:              block,
		CompactionTotalSize:    firstLevel / levelRatio, CompactionTotalSizeMultiplier: levelRatio,
		CompactionTableSize: tableSize,
		CompactionL0Trigger: flushes, WriteL0SlowdownTrigger: slowFlushes, WriteL0PauseTrigger: stopFlushes,
		// Pooled buffers are up to twice as large as the blocks in them, and the cache
		// counts the buffers.
		DisableBufferPool: true,
	}
}

// options returns the user's options or the defaults, with the settings that the state depends on.
func options(user *opt.Options) *opt.Options {
	if user == nil {
		user = Defaults()
	}
	o := *user
	if o.OpenFilesCacheCapacity == 0 {
		o.OpenFilesCacheCapacity = min(opt.DefaultOpenFilesCacheCapacity, descriptors.Plan().Tables)
	}
	// A rotated manifest can lose the sequence number, and with it committed keys
	// (TestManifestRotationLosesKeys).
	o.MaxManifestFileSize = math.MaxInt64
	// Large batches go through the journal like all others, so that there is one
	// order of writes.
	o.DisableLargeBatchTransaction = true
	// A table can get the number of one that was removed. Then the cache must not have the old
	// table's blocks any more (TestReusedFileNumberReturnsOldBlocks).
	o.BlockCacheEvictRemoved = true
	o.NoSync = false                // a table is complete only after its sync (tablewriter.go)
	o.DisableSeeksCompaction = true // the store merges level 0 itself (merge.go)
	// If no compaction is due when writes stop, goleveldb never continues them.
	o.CompactionL0Trigger = max(o.GetCompactionL0Trigger(), 1)
	o.WriteL0PauseTrigger = max(o.GetWriteL0PauseTrigger(), o.CompactionL0Trigger)
	// Damage is an error, not something to skip.
	o.Strict = opt.StrictManifest | opt.StrictBlockChecksum | opt.StrictCompaction | opt.StrictReader | opt.StrictJournalChecksum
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
	s.compacting.Lock()
	err := s.damaged(s.failure.explain(s.db.Close()))
	s.compacting.Unlock()
	s.background.Wait()
	blockCaches.remove(s.blocks)
	return errors.Join(err, s.files.Close())
}

// Closed reports whether the store has been closed.
func (s *Store) Closed() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.closed
}

// Retire closes the store and removes its directory as soon as no view of it is open. It is for a
// store that was replaced by another one.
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

func (s *Store) closeAndRemove() error { return errors.Join(s.Close(), s.remove()) }

// track registers a view. The caller holds s.mu for reading, and has checked that the store is
// open.
func (s *Store) track(v view) {
	s.viewsMu.Lock()
	s.views[v] = struct{}{}
	s.viewsMu.Unlock()
}

// trackFirst is track for a view that was not opened from another one. It returns false if the
// store is retired, because it could close under the view.
func (s *Store) trackFirst(v view) bool {
	s.viewsMu.Lock()
	defer s.viewsMu.Unlock()
	if s.retired {
		return false
	}
	s.views[v] = struct{}{}
	return true
}

// untrack removes a released view.
func (s *Store) untrack(v view) {
	s.viewsMu.Lock()
	_, known := s.views[v]
	delete(s.views, v)
	last := known && s.retired && len(s.views) == 0
	s.viewsMu.Unlock()
	if last {
		// No caller could handle an error. The next start removes leftover files.
		_ = s.closeAndRemove()
	}
}

// enter takes the read lock, unless the store is closed.
func (s *Store) enter() error {
	s.mu.RLock()
	if s.closed {
		s.mu.RUnlock()
		return leveldb.ErrClosed
	}
	return nil
}

// Get returns a copy of a value and its version, or leveldb.ErrNotFound.
func (s *Store) Get(key []byte, ro *opt.ReadOptions) ([]byte, uint64, error) {
	if err := s.enter(); err != nil {
		return nil, 0, err
	}
	defer s.mu.RUnlock()
	if keyspace.IsSystem(key) {
		return nil, 0, leveldb.ErrNotFound
	}
	s.look()
	return s.splitGet(s.db.Get(key, ro))
}

// Version returns the version and the size of a value, or leveldb.ErrNotFound. Unlike Get, it does not copy
// the value.
func (s *Store) Version(key []byte) (version uint64, size int, err error) {
	if err := s.enter(); err != nil {
		return 0, 0, err
	}
	defer s.mu.RUnlock()
	s.look()
	stored, err := s.db.Get(key, nil)
	if err != nil {
		return 0, 0, s.damaged(err)
	}
	value, version, err := splitValue(stored)
	return version, len(value), s.damaged(err)
}

// Has reports whether key exists.
func (s *Store) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	if err := s.enter(); err != nil {
		return false, err
	}
	defer s.mu.RUnlock()
	if keyspace.IsSystem(key) {
		return false, nil
	}
	s.look()
	ret, err := s.db.Has(key, ro)
	return ret, s.damaged(err)
}

// GetProperty returns a property of goleveldb, such as "leveldb.stats".
func (s *Store) GetProperty(name string) (string, error) {
	if err := s.enter(); err != nil {
		return "", err
	}
	defer s.mu.RUnlock()
	// goleveldb panics at a level that does not fit an int.
	if level, ok := strings.CutPrefix(name, "leveldb.num-files-at-level"); ok && len(level) > 9 {
		return "", leveldb.ErrNotFound
	}
	return s.db.GetProperty(name)
}

// Stats fills in goleveldb's statistics.
func (s *Store) Stats(stats *leveldb.DBStats) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.mu.RUnlock()
	return s.db.Stats(stats)
}

// Size returns the size of the tables on disk, 0 if the store is closed.
func (s *Store) Size() int64 {
	var stats leveldb.DBStats
	if s.Stats(&stats) != nil {
		return 0
	}
	return stats.LevelSizes.Sum()
}

// SizeOf estimates the bytes on disk that ranges of keys take.
func (s *Store) SizeOf(ranges []util.Range) (leveldb.Sizes, error) {
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.mu.RUnlock()
	stored := make([]util.Range, len(ranges))
	for i := range ranges {
		stored[i] = *withoutSystem(&ranges[i])
	}
	sizes, err := s.db.SizeOf(stored)
	return sizes, s.damaged(err)
}

// versionSize is the size of the version before each value, except those of system keys. The
// version is the index of the log entry that wrote the value, big-endian.
const versionSize = 8

// withoutSystem returns the part of a range that has no system keys; nil has all others. Methods
// that take a key or a range act as if there were no system keys.
func withoutSystem(r *util.Range) *util.Range {
	callers := &util.Range{Start: []byte{keyspace.System + 1}}
	if r == nil {
		return callers
	}
	if !keyspace.IsSystem(r.Start) {
		callers.Start = r.Start
	}
	if r.Limit != nil {
		// goleveldb panics at a limit below the start.
		callers.Limit = slices.MaxFunc([][]byte{callers.Start, r.Limit}, bytes.Compare)
	}
	return callers
}

// splitGet splits and copies a stored value. Without pooled buffers, goleveldb returns a part of a
// cached block, which others read.
func (s *Store) splitGet(stored []byte, err error) ([]byte, uint64, error) {
	if err != nil {
		return nil, 0, s.damaged(err)
	}
	value, version, err := splitValue(stored)
	if err != nil {
		return nil, 0, s.damaged(err)
	}
	return append([]byte{}, value...), version, nil
}

// readOptions returns the user's options, except that damage is never skipped.
func readOptions(ro *opt.ReadOptions) *opt.ReadOptions {
	if ro == nil || ro.Strict&opt.StrictOverride == 0 {
		return ro
	}
	return &opt.ReadOptions{DontFillCache: ro.DontFillCache}
}

// splitValue splits a stored value into value and version. The value aliases stored.
func splitValue(stored []byte) (value []byte, version uint64, err error) {
	if len(stored) < versionSize {
		return nil, 0, fmt.Errorf("%w: stored value of %d bytes has no version", ErrCorrupt, len(stored))
	}
	return stored[versionSize:], binary.BigEndian.Uint64(stored), nil
}

// ErrCorrupt means that stored data is not what this package wrote.
var ErrCorrupt = errors.New("state is damaged")
