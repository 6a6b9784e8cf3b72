package raftlog

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Position identifies a log entry.
type Position struct{ Index, Term uint64 }

// basedLog is a log that knows the position of the latest installed snapshot, its base. The
// snapshot may have come from another node. All entries up to the base are committed, regardless of
// what the log contains at those indexes.
//
// After a snapshot transfer, raft runs the AppendEntries consistency check against the entry that
// its log contains at the snapshot's index. That entry may be missing, or have a different term.
// raft then rejects all entries, and the leader sends the snapshot over and over (hashicorp/raft
// issue 697). [Log.AtBase] performs that check instead.
type basedLog struct {
	raft.LogStore

	// truncating is a mutex that is held while entries are chosen and removed. Three goroutines do that:
	// raft's main goroutine, its snapshot goroutine, and the caller of [Log.Trim].
	truncating chan struct{}

	mu   sync.Mutex
	base Position
	// stale is set while the log contains a conflicting entry at the base, followed by more
	// entries. They cannot be removed before raft truncates the log after the base: raft caches the
	// last index, and expects to find that entry. A stale log is not compacted, because its entries
	// before the base may be uncommitted too; see [Log.First].
	stale bool
}

func newBasedLog(store raft.LogStore) *basedLog {
	return &basedLog{LogStore: store, truncating: make(chan struct{}, 1)}
}

// isStale reports whether the log conflicts with its base.
func (l *basedLog) isStale() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stale
}

// lockTruncation waits until no other goroutine removes entries, and keeps them from doing so.
func (l *basedLog) lockTruncation() (unlock func()) {
	l.truncating <- struct{}{}
	return func() { <-l.truncating }
}

// BaseIndex returns the index of the log's base, or 0 if no snapshot was installed.
func (l *basedLog) BaseIndex() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.base.Index
}

// ReconcileSnapshot removes log entries that conflict with a snapshot, given the position of its
// last entry, and remembers that position as the log's base. Call it before raft starts, or, with
// raftRunning set, while raft waits for the snapshot to be installed. Once it has returned nil, the
// installation must not fail, because the log relies on the snapshot.
func (l *Log) ReconcileSnapshot(snapshot Position, raftRunning bool) error {
	defer l.lockTruncation()()
	// A received snapshot can end before this node's own, by entries that do not change the state.
	l.retained.limitBacklog(snapshot.Index)
	return l.reconcile(snapshot, raftRunning)
}

// reconcile implements [Log.ReconcileSnapshot]. The caller holds truncating.
func (l *basedLog) reconcile(snapshot Position, raftRunning bool) error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	last, err := l.LastIndex()
	if err != nil {
		return err
	}

	stale := false
	switch {
	case last == 0: // the log is empty
	case first > snapshot.Index+1:
		return errs.Corruptf("the snapshot is at log index %d, and the log begins after that, at %d",
			snapshot.Index, first)
	case last < snapshot.Index:
		// The snapshot covers all entries. raft-wal would reject the gap before the next entry.
		err = l.LogStore.DeleteRange(first, last)
	case first <= snapshot.Index:
		var conflict bool
		conflict, err = l.Conflicts(snapshot)
		if conflict && raftRunning && last > snapshot.Index {
			stale = true // raft has cached its last index; the entries go when raft truncates the log
		} else if conflict {
			err = l.LogStore.DeleteRange(first, last)
		}
	}
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.base = snapshot
	l.stale = stale
	return nil
}

// Conflicts reports whether the log's entry at a position is missing or has a different term.
func (l *basedLog) Conflicts(at Position) (bool, error) {
	var entry raft.Log
	err := l.GetLog(at.Index, &entry)
	if errors.Is(err, raft.ErrLogNotFound) {
		return true, nil
	}
	return entry.Term != at.Term, err
}

// AtBase reports whether index and term identify the log's base, which is the last entry of the
// latest installed snapshot. If so, entries that follow that entry may be appended.
func (l *basedLog) AtBase(index, term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return index != 0 && l.base == Position{index, term}
}

// Committed reads a committed entry, and never returns a stale entry that a snapshot has
// superseded. It returns raft.ErrLogNotFound if the log no longer contains the entry.
func (l *basedLog) Committed(index uint64, entry *raft.Log) error {
	l.mu.Lock()
	stale := l.stale && index <= l.base.Index
	l.mu.Unlock()
	if stale {
		return raft.ErrLogNotFound
	}
	return l.GetLog(index, entry)
}

// ContradictsBase reports whether the snapshot's last entry has this index but a different term.
func (l *basedLog) ContradictsBase(index, term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return index != 0 && l.base.Index == index && l.base.Term != term
}

// DeleteRange implements raft.LogStore. The log is stale if it conflicts with an installed snapshot
// at l.base, the snapshot's last entry. When raft removes the entries after the base from a stale
// log, DeleteRange also removes all earlier entries, which makes the log consistent again.
func (l *basedLog) DeleteRange(first, last uint64) error {
	endBefore, err := l.LastIndex()
	if err != nil {
		return err
	}

	defer l.lockTruncation()()
	end, err := l.LastIndex()
	if err != nil || end == 0 {
		return err // raft may compact a log that has become empty, which InmemStore does not support
	}
	if last < endBefore { // a compaction must stay one, even if a suffix was removed during the wait
		if l.isStale() {
			return nil
		}
		last = min(last, end-1)
	}

	l.mu.Lock()
	dropAll := l.stale && first == l.base.Index+1
	l.mu.Unlock()
	if dropAll {
		if first, err = l.FirstIndex(); err != nil {
			return err
		}
	}

	if err := l.LogStore.DeleteRange(first, last); err != nil || !dropAll {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.stale = false
	return nil
}
