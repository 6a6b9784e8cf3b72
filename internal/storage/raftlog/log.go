// Package raftlog stores the Raft log, the term and the vote. They must survive a crash, because
// other nodes rely on them.
//
// # Invariants
//
//   - When StoreLogs or a write to the stable store has returned nil, the data is on disk, and
//     survives a kill and a power loss. There is one exception: a leader may send entries to its
//     followers before they are on its own disk. raft does not commit such entries until they are
//     (parallel.go).
//   - A read returns the entry, term or vote that was stored, or an [errs.ErrCorrupt] that names
//     the file. Everything has a checksum, and files are verified before their libraries open them
//     (checksum.go, files.go).
//   - No write is attempted after a write has failed. A disk that accepts writes again may still
//     have lost earlier writes (guard.go).
//   - Nothing panics, although raft would on a failed read or write (guard.go), and bbolt would on
//     a corrupt file (checksum.go).
//   - There is no gap between the state store and the log: the log contains the snapshot's last
//     entry, or starts right after it (base.go).
//
// # Layers
//
// A [Log] is a stack of wrappers. From raft down to the disk:
//   - guardedLog handles I/O errors (guard.go).
//   - basedLog keeps the log consistent with the snapshot (base.go).
//   - observedLog reports changes (observer.go).
//   - retainedLog decides which entries log compaction keeps (retention.go, hold.go, backlog.go).
//   - parallelLog lets the leader write and replicate concurrently (parallel.go).
//   - cachedLog caches the latest entries (cache.go).
//   - checkedLog adds checksums (checksum.go).
//   - The log store itself is last (files.go, boltstore.go). The subpackages walfile and boltfile
//     verify its files.
package raftlog

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/storage/raftlog/walfile"
)

// Stores bundles the underlying log store and stable store. A write is durable when it has returned
// nil.
type Stores struct {
	Log    raft.LogStore
	Stable raft.StableStore // term and vote

	// LogPath and StablePath are the paths of the two stores, for messages.
	LogPath, StablePath string

	// InMemory means that the log is not persistent. It needs neither a cache nor checksums.
	InMemory bool

	// Size returns the log's size on disk, in bytes. It may be nil if InMemory is set.
	Size  func() int64
	Close func() error
}

// Config holds a log's retention policy and its callbacks into the node. The callbacks may be nil.
// They run on the goroutine that uses the log, and must neither wait for the log nor write to it.
type Config struct {
	Retention Retention
	Observer  Observer

	// Leads reports whether this node is the leader, and OnlyVoter whether the leader is the only
	// voter. Leads must change to true only on raft's main goroutine. If Leads is nil, entries are
	// always on disk before StoreLogs returns.
	Leads, OnlyVoter func() bool

	// MayTruncate is called before the entries from first to the end of the log are removed because
	// they conflict with a leader's log. An error prevents the removal.
	MayTruncate func(first uint64) error

	// Stored is called when raft has stored entries.
	Stored func()

	// Failed is called when the log cannot be written, or raft cannot read it. GoroutineExited is
	// called instead if the error terminates one of raft's goroutines (see guard.go), after which
	// raft may no longer answer calls. A nil GoroutineExited defaults to Failed.
	Failed, GoroutineExited func(error)
}

func (c Config) withDefaults() Config {
	no := func() bool { return false }
	if c.Leads == nil {
		c.Leads = no
	}
	if c.OnlyVoter == nil {
		c.OnlyVoter = no
	}
	if c.MayTruncate == nil {
		c.MayTruncate = func(uint64) error { return nil }
	}
	if c.Stored == nil {
		c.Stored = func() {}
	}
	if c.Failed == nil {
		c.Failed = func(error) {}
	}
	if c.GoroutineExited == nil {
		c.GoroutineExited = c.Failed
	}
	return c
}

// Log is a node's Raft log, with the term and the vote. It implements raft.LogStore for the node's
// own use, and returns errors normally. raft itself gets wrappers that keep it from panicking, see
// [Log.StartRaft].
//
// All methods may be called concurrently, but there must be only one writer at a time. Once raft
// has started, raft is that writer, except for [Log.Trim].
type Log struct {
	*basedLog               // keeps the log consistent with the snapshot; wraps the next two layers
	retained  *retainedLog  // decides which entries log compaction keeps
	parallel  *parallelLog  // lets a leader write and replicate concurrently
	stable    checkedStable // term and vote, with checksums
	raft      *guardedLog   // the log as raft sees it; wraps basedLog
	stores    *Stores
	config    Config

	backlogIsKnown atomic.Bool // see recomputeBacklog
}

// Open calls open to get the underlying stores, and wraps them in the layers of a Log. From the
// disk upwards, the layers add checksums, a cache, background writes on the leader, the retention
// policy, the observer, consistency with the snapshot, and error handling for raft.
func Open(open func() (*Stores, error), c Config) (*Log, error) {
	stores, err := open()
	if err != nil {
		return nil, err
	}

	c = c.withDefaults()
	if _, isBolt := stores.Log.(*boltStore); isBolt {
		c.Retention.Followers = nil // its file never shrinks, and a long truncation blocks appends
	}
	l := &Log{stores: stores, config: c, stable: checkedStable{stores.Stable, stores.StablePath}}

	log := stores.Log
	if !stores.InMemory {
		log = &cachedLog{LogStore: checkedLog{stores.Log, stores.LogPath}}
	}
	l.parallel = newParallelLog(log, c.Leads, c.OnlyVoter, func(err error) { l.raft.writeFailed(err) })

	l.retained = newRetainedLog(l.parallel, c.Retention)
	if cache, isCached := log.(*cachedLog); isCached {
		l.retained.emptyCache = cache.empty
	}
	if wal, isWAL := stores.Log.(*walLog); isWAL {
		l.retained.stepEnd = func() uint64 { return wal.PrefixEnd(multiply(c.Retention.Grown, snapshotsPerStep)) }
	}

	log = l.retained
	if c.Observer != nil {
		log = &observedLog{log, c.Observer}
	}
	l.basedLog = newBasedLog(log)
	l.raft = &guardedLog{basedLog: l.basedLog, config: c}
	return l, nil
}

// Close waits until all entries are stored, and closes the stores. Raft must have stopped.
func (l *Log) Close() error {
	l.parallel.wg.Wait()
	return l.stores.Close()
}

// Size returns the log's size in bytes.
func (l *Log) Size() int64 {
	if l.stores.InMemory {
		return l.retained.totalSize()
	}
	return l.stores.Size()
}

// NextGrowth returns how many bytes the log's files will allocate the next time they grow: with the
// current free space, and on a nearly full disk. Both are 0 for a store that does not preallocate.
func (l *Log) NextGrowth() (current, whenFull int64) {
	switch store := l.stores.Log.(type) {
	case *walLog:
		current = store.NextSegmentSize()
		return current, min(current, walfile.MinSegmentSize)
	case *boltStore:
		current = min(max(l.Size(), 1<<20), 16<<20) // bbolt doubles its file, by up to its AllocSize
		return current, current
	}
	return 0, 0
}

// AwaitStored waits until the entries up to index are on disk. It returns an error if a write
// fails, or if cancel is closed first.
func (l *Log) AwaitStored(cancel <-chan struct{}, index uint64) error {
	return l.parallel.awaitStored(cancel, index)
}

// WriteTimes returns how long the current write has been running, or 0 if the log is idle, and the
// duration of the longest completed write. Both exclude the time that a slow but working disk
// needs for the write's size, see [Stopwatch].
func (l *Log) WriteTimes() (current, longest time.Duration) { return l.parallel.writing.Times() }

// WriteLatency returns how long the last write of entries took, excluding the time that a slow but
// working disk needs for its size.
func (l *Log) WriteLatency() time.Duration { return time.Duration(l.parallel.writing.latest.Load()) }

// WrittenBytes returns the size of all entries that were written since the log was opened.
func (l *Log) WrittenBytes() int64 { return l.parallel.writing.bytes.Load() }

// SyncLatency returns a histogram of the time to write and sync entries, with one sample per batch.
func (l *Log) SyncLatency() *latency.Histogram { return &l.parallel.synced }

// CheckTerm returns an error if the stored term is lower than the term of the log's last entry, or
// than minTerm, the state store's term. That means that the term and the vote were lost, so the
// node could vote twice in a term.
func (l *Log) CheckTerm(minTerm uint64) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	if last > 0 {
		var entry raft.Log
		if err := l.GetLog(last, &entry); err != nil {
			return err
		}
		minTerm = max(minTerm, entry.Term)
	}
	term, err := l.Term()
	if err == nil && term < minTerm {
		err = errs.Corruptf("%s: the stored term is %d, but there are entries of term %d", stableFile, term, minTerm)
	}
	return err
}
