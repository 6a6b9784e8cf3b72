// Package raftlog stores the raft log, term and vote. They must survive a crash, because other
// nodes rely on them.
//
// # Invariants
//
//   - When StoreLogs or a method of the stable store has returned nil, the data is on disk, and
//     survives a kill and a power loss. There is one exception: a leader may send entries to its
//     followers before they are on its own disk. raft commits none of them before they are
//     (parallel.go).
//   - A read returns the entry, term or vote that was stored, or an error that names the file
//     ([errs.ErrCorrupt]): everything has a checksum, and files are verified before their
//     libraries open them (checksum.go, files.go).
//   - No write is tried after one has failed. A disk that accepts writes again may still have lost
//     earlier ones (guard.go).
//   - Nothing panics, although raft does if it cannot read or write (guard.go), and bbolt does on
//     damaged files (checksum.go).
//   - There is no gap between the state and the log beside it: the log has the last entry of the
//     snapshot, or begins right after it (base.go).
//
// # Layers
//
// A [Log] is a stack. From raft down to the disk: guardedLog (guard.go), basedLog (base.go),
// observedLog (observer.go), retainedLog (retention.go), parallelLog (parallel.go), raft's cache
// (cache.go), checkedLog (checksum.go), and the store itself (files.go, boltstore.go), for which internal/storage/raftlog/walfile
// and internal/storage/raftlog/boltfile verify the files.
package raftlog

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/latency"
)

// Stores has the log, and term and vote. A write is durable when it has returned nil.
type Stores struct {
	Log    raft.LogStore
	Stable raft.StableStore // term and vote

	// LogPlace and StablePlace are their paths, for messages.
	LogPlace, StablePlace string

	// InMemory means that the log ends with the process. It needs neither a cache nor checksums.
	InMemory bool

	// Size returns how many bytes the log takes. It may be nil in memory.
	Size  func() int64
	Close func() error
}

// Config is what a log needs from its node. Functions may be nil. They are called on the goroutine
// that uses the log, and must neither wait for the log nor write to it.
type Config struct {
	Retention Retention
	Observer  Observer

	// Leads reports whether this node is the leader, and OnlyVoter whether it is then the only
	// voter. Leads becomes true on raft's main goroutine only. Without it, entries are always
	// stored before StoreLogs returns.
	Leads, OnlyVoter func() bool

	// MayTruncate is called before the entries from first to the end of the log are removed,
	// because a leader has replaced them. An error prevents the removal.
	MayTruncate func(first uint64) error

	// Stored is called when raft has stored entries.
	Stored func()

	// Failed is called when the log cannot be written, or raft cannot read it. Muted is called
	// instead if that ends a goroutine of raft: then raft may no longer respond.
	Failed, Muted func(error)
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
	if c.Muted == nil {
		c.Muted = c.Failed
	}
	return c
}

// Log is a node's raft log, with term and vote. It implements raft.LogStore for the node itself,
// and returns errors. Raft gets other stores, on whose errors it does not panic, see
// [Log.StartRaft].
//
// All methods may be called concurrently, but there is one writer at a time: raft, once it has
// started.
type Log struct {
	*basedLog
	retained *retainedLog
	parallel *parallelLog
	stable   checkedStable
	raft     *guardedLog
	stores   *Stores
	config   Config
}

// Open opens the stores with open, and adds the layers.
func Open(open func() (*Stores, error), c Config) (*Log, error) {
	stores, err := open()
	if err != nil {
		return nil, err
	}
	log, err := cachedAndChecked(stores)
	if err != nil {
		return nil, errors.Join(err, stores.Close())
	}
	c = c.withDefaults()
	l := &Log{stores: stores, config: c, stable: checkedStable{stores.Stable, stores.StablePlace}}
	l.parallel = newParallelLog(log, c.Leads, c.OnlyVoter, func(err error) { l.raft.writeFailed(err) })
	l.retained = newRetainedLog(l.parallel, c.Retention)
	log = l.retained
	if c.Observer != nil {
		log = &observedLog{log, c.Observer}
	}
	l.basedLog = &basedLog{LogStore: log}
	l.raft = &guardedLog{basedLog: l.basedLog, config: c}
	return l, nil
}

// Close waits until all entries are stored, and closes the stores. Raft must have stopped.
func (l *Log) Close() error {
	l.parallel.wg.Wait()
	return l.stores.Close()
}

// Size returns how many bytes the log takes.
func (l *Log) Size() int64 {
	if l.stores.InMemory {
		return l.retained.total()
	}
	return l.stores.Size()
}

// NextGrowth returns how many bytes the log's files take when they grow next; 0 for a store that
// allocates nothing in advance.
func (l *Log) NextGrowth() int64 {
	switch store := l.stores.Log.(type) {
	case *walLog:
		return store.NextSegmentSize()
	case *boltStore:
		return min(max(l.Size(), 1<<20), 16<<20) // bbolt doubles its file, by up to its AllocSize
	}
	return 0
}

// AwaitStored returns when the entries up to index are on disk. It returns an error if a write
// fails, or ended is closed first.
func (l *Log) AwaitStored(ended <-chan struct{}, index uint64) error {
	return l.parallel.awaitStored(ended, index)
}

// Writing returns how long the current write has taken so far, 0 if there is none, and the duration
// of the longest write that has ended. Both exclude the time that a write may take for its size.
func (l *Log) Writing() (now, longest time.Duration) { return l.parallel.writing.Times() }

// WriteLatency returns how long the last write of entries took, excluding the time that they may
// take for their size.
func (l *Log) WriteLatency() time.Duration { return time.Duration(l.parallel.writing.latest.Load()) }

// Synced has how long it took to write entries to the disk and sync it, once for each group of them.
func (l *Log) Synced() *latency.Histogram { return &l.parallel.synced }

// CheckTerm returns an error if the log, or the state, whose term is seen, is ahead of the stored
// term. Then term and vote have been lost, and the node could vote twice in a term.
func (l *Log) CheckTerm(seen uint64) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	if last > 0 {
		var entry raft.Log
		if err := l.GetLog(last, &entry); err != nil {
			return err
		}
		seen = max(seen, entry.Term)
	}
	term, err := l.Term()
	if err == nil && term < seen {
		err = errs.Corruptf("%s: the term is %d, and there are entries of term %d", stableFile, term, seen)
	}
	return err
}
