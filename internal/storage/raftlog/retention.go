package raftlog

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Retention configures how much of the log is kept after a snapshot, and when a snapshot is due.
type Retention struct {
	Entries uint64        // number of trailing entries to keep; at least 1
	Time    time.Duration // entries younger than this are kept too
	Bytes   int64         // limit on the data of the kept entries; the last entry is always kept

	// Grown is how many bytes the log may grow by before a snapshot is due.
	Grown int64

	// HoldTimeout is how long after its last use a [Hold] expires.
	HoldTimeout time.Duration

	// Followers returns what this node keeps in addition while it leads; see backlog.go. If it is set,
	// the log's owner must call [Log.Trim] regularly. A log of kind Bolt ignores it.
	Followers func() Followers
}

// retainedLog applies the retention policy to log compaction, by removing fewer entries than raft
// requests. raft only counts entries. It considers neither their size, nor that a follower that is
// receiving a snapshot needs the entries after the snapshot.
//
// raft is configured to keep one trailing entry after a snapshot. So a DeleteRange that reaches the
// end of the log is not a compaction, and is passed through unchanged.
type retainedLog struct {
	raft.LogStore
	policy Retention
	opened time.Time
	due    chan struct{} // signaled when the log has grown enough for a snapshot
	// stepEnd returns the last index that one compaction may remove; see snapshotsPerStep.
	stepEnd func() uint64
	// emptyCache frees the entries that a lower layer has cached; see cacheSize.
	emptyCache func()

	mu    sync.Mutex
	grown int64 // bytes of entry data that were stored since due was last signaled
	// entries describes the entries from index first to the end of the log. It does not cover
	// entries that were stored before the log was opened.
	first     uint64
	entries   []trackedEntry
	endOffset int64 // the offset of the next entry
	// raftOnly is the set of indexes of entries that raft does not pass to the state machine.
	raftOnly   map[uint64]bool
	holds      map[*Hold]struct{}
	shedUpTo   uint64 // the policy is overridden for entries up to this index, see Log.Shed
	backlogEnd uint64 // entries up to this index remain only for followers, see backlog.go
}

// trackedEntry describes an entry that was stored since the log was opened.
type trackedEntry struct {
	offset     int64         // running total of the data before it, so that a range needs no loop
	appendedAt time.Duration // since the log was opened
}

// entryInfo is the data size and the append time of an entry.
type entryInfo struct {
	size       int
	appendedAt time.Duration // since the log was opened; 0 for older entries
}

func newRetainedLog(store raft.LogStore, policy Retention) *retainedLog {
	return &retainedLog{
		LogStore:   store,
		policy:     policy,
		opened:     time.Now(),
		due:        make(chan struct{}, 1),
		stepEnd:    func() uint64 { return math.MaxUint64 },
		emptyCache: func() {},
		holds:      map[*Hold]struct{}{},
		raftOnly:   map[uint64]bool{},
	}
}

// StoreLog implements raft.LogStore.
func (l *retainedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. It records each entry's size and time, and signals when a
// snapshot is due.
func (l *retainedLog) StoreLogs(logs []*raft.Log) error {
	if err := l.LogStore.StoreLogs(logs); err != nil || len(logs) == 0 {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if logs[0].Index != l.first+uint64(len(l.entries)) {
		// The new entries do not follow the tracked entries, so tracking starts anew.
		l.first = logs[0].Index
		l.entries = nil
	}

	for _, entry := range logs {
		l.entries = append(l.entries, trackedEntry{offset: l.endOffset, appendedAt: time.Since(l.opened)})
		l.endOffset += int64(len(entry.Data))
		delete(l.raftOnly, entry.Index) // the entry may overwrite an earlier entry at this index
		if !IsForState(entry) {
			l.raftOnly[entry.Index] = true
		}
		l.grown += int64(len(entry.Data))
	}

	if l.grown >= l.policy.Grown {
		l.grown = 0
		syncutil.Signal(l.due)
	}
	return nil
}

// DeleteRange implements raft.LogStore. It shortens a compaction (a range that stops before the end
// of the log), so that the entries remain that the retention policy, a [Hold] or a follower needs.
// Calls must not overlap.
func (l *retainedLog) DeleteRange(first, last uint64) error {
	start, end, err := l.bounds()
	if err != nil {
		return err
	}
	if last >= end {
		return l.removeSuffix(first, last)
	}

	l.emptyCache()    // also if all entries remain for a follower
	if last < start { // Log.Trim has run since raft chose the range
		return nil
	}

	removable, err := l.lastRemovable(start, last, end)
	if err != nil {
		return err
	}
	l.extendBacklog(removable)
	return l.removePrefix(start, min(last, l.lastUnneeded(start, end)))
}

// bounds returns the first and the last index of the log, or zeros if it is empty.
func (l *retainedLog) bounds() (first, last uint64, err error) {
	if first, err = l.FirstIndex(); err != nil {
		return 0, 0, err
	}
	last, err = l.LastIndex()
	return first, last, err
}

// removePrefix removes the entries from first, the start of the log, to last, if there are any.
func (l *retainedLog) removePrefix(first, last uint64) error {
	if last < first {
		return nil
	}

	if err := l.LogStore.DeleteRange(first, last); err != nil {
		return err
	}
	l.breakHolds(last)

	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.entries) > 0 && last >= l.first {
		removed := int(last + 1 - l.first)
		l.first, l.entries = last+1, l.entries[removed:]
		if len(l.entries) < removed { // frees the memory, unless a long copy would delay appends
			l.entries = slices.Clone(l.entries)
		}
	}

	maps.DeleteFunc(l.raftOnly, func(index uint64, _ bool) bool { return index <= last })
	return nil
}

// removeSuffix removes the entries from first to last, the end of the log.
func (l *retainedLog) removeSuffix(first, last uint64) error {
	if err := l.LogStore.DeleteRange(first, last); err != nil {
		return err
	}
	l.limitBacklog(max(first, 1) - 1)

	l.mu.Lock()
	defer l.mu.Unlock()
	if first > l.first && l.tracks(first) {
		l.endOffset = l.offsetOf(first)
		l.entries = l.entries[:first-l.first]
	} else {
		l.first, l.entries = 0, nil
	}

	maps.DeleteFunc(l.raftOnly, func(index uint64, _ bool) bool { return index >= first })
	return nil
}

// tracks reports whether l.entries describes the entry at index. The caller holds mu.
func (l *retainedLog) tracks(index uint64) bool {
	return index >= l.first && index < l.first+uint64(len(l.entries))
}

// offsetOf returns the offset of an entry at or after l.first. The caller holds mu.
func (l *retainedLog) offsetOf(index uint64) int64 {
	if !l.tracks(index) {
		return l.endOffset
	}
	return l.entries[index-l.first].offset
}

// IsForState reports whether raft passes an entry to the state machine.
func IsForState(entry *raft.Log) bool {
	return entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration
}

// IsStateMachineEntry reports whether raft passes the entry at index to the state machine. It reads
// the entry only if the entry was stored before the log was opened.
func (l *Log) IsStateMachineEntry(index uint64) (bool, error) {
	return l.retained.isStateMachineEntry(index)
}

func (l *retainedLog) isStateMachineEntry(index uint64) (bool, error) {
	l.mu.Lock()
	if l.tracks(index) {
		defer l.mu.Unlock()
		return !l.raftOnly[index], nil
	}
	l.mu.Unlock()

	var entry raft.Log
	err := l.GetLog(index, &entry)
	return IsForState(&entry), err
}

// lastRemovable returns the last index, at most last, that compaction may remove under the
// retention policy, and without removing entries that a follower holds (see [Hold]). first and end
// are the first and the last index of the log.
func (l *retainedLog) lastRemovable(first, last, end uint64) (uint64, error) {
	firstKept := end
	var bytes int64                                // data size of the entries from index to end
	cutoff := time.Since(l.opened) - l.policy.Time // Retention.Time keeps entries after this
	for index := end; index >= first; index-- {
		entry, err := l.infoAt(index)
		if err != nil {
			return 0, err
		}

		keptByCount := end-index < l.policy.Entries
		keptByAge := l.policy.Time != 0 && entry.appendedAt > cutoff
		if !keptByCount && !keptByAge {
			break
		}

		bytes += int64(entry.size)
		if bytes > l.policy.Bytes && index < end {
			break
		}
		firstKept = index
	}

	l.mu.Lock()
	// Low disk space overrides the policy. The entry at last stays, because it may be the snapshot's
	// last entry: raft needs it for the consistency check, if a new leader replaces the later entries.
	firstKept = max(firstKept, min(l.shedUpTo+1, last))
	l.mu.Unlock()
	return l.applyHolds(first, min(last, firstKept-1), end)
}

// entryOverhead is the approximate size of an entry on disk in addition to its data, in bytes.
const entryOverhead = 64

// OldestEntries returns the index up to which the log's oldest entries take roughly the given
// number of bytes. It excludes the newest entries, up to keep bytes, and returns 0 if none are left.
func (l *Log) OldestEntries(bytes, keep int64) (upTo uint64) {
	first, errFirst := l.retained.FirstIndex()
	last, errLast := l.retained.LastIndex()
	if errFirst != nil || errLast != nil {
		return 0
	}

	// At least one entry stays: the newest one that does not fit into keep.
	protected := last
	for ; protected > first && keep > l.retained.diskSize(protected); protected-- {
		keep -= l.retained.diskSize(protected)
	}

	for index := first; index < protected && bytes > 0; index++ {
		bytes -= l.retained.diskSize(index)
		upTo = index
	}
	return upTo
}

// diskSize returns the approximate size of an entry on disk, in bytes.
func (l *retainedLog) diskSize(index uint64) int64 {
	entry, _ := l.infoAt(index) // the entry was just removed, or raft will report the error
	return int64(entry.size) + entryOverhead
}

// Shed calls snapshot while the retention policy is overridden, because disk space is low. The
// compaction after that snapshot may remove the entries up to an index, unless a [Hold] protects
// them. Calls of Shed must not overlap.
func (l *Log) Shed(upTo uint64, snapshot func() error) error {
	l.retained.setShedUpTo(upTo)
	defer l.retained.setShedUpTo(0)
	return snapshot()
}

func (l *retainedLog) setShedUpTo(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.shedUpTo = index
}

// infoAt returns the size and the append time of an entry. It reads the entry only if the entry was
// stored before the log was opened.
func (l *retainedLog) infoAt(index uint64) (entryInfo, error) {
	l.mu.Lock()
	if l.tracks(index) {
		defer l.mu.Unlock()
		size := l.offsetOf(index+1) - l.offsetOf(index)
		return entryInfo{size: int(size), appendedAt: l.entries[index-l.first].appendedAt}, nil
	}
	l.mu.Unlock()

	var entry raft.Log
	err := l.GetLog(index, &entry)
	return entryInfo{size: len(entry.Data)}, err
}

// SizeOf returns the data size of the entries from first to last, in bytes, if that is known
// without reading them.
func (l *Log) SizeOf(first, last uint64) (bytes int64, known bool) {
	return l.retained.sizeOfRange(first, last)
}

// sizeOfRange sums the data sizes of the entries from first to last. ok is false unless l.entries,
// which covers only entries stored since the log was opened, contains all of them.
func (l *retainedLog) sizeOfRange(first, last uint64) (bytes int64, ok bool) {
	if first > last {
		return 0, true
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.tracks(first) || !l.tracks(last) {
		return 0, false
	}
	return l.offsetOf(last+1) - l.offsetOf(first), true
}

// totalSize returns the data size, in bytes, of the log's entries that were stored since it was
// opened.
func (l *retainedLog) totalSize() (bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.endOffset - l.offsetOf(l.first)
}

// SnapshotDue returns a channel that is signaled each time the log has grown by Retention.Grown
// bytes.
func (l *Log) SnapshotDue() <-chan struct{} { return l.retained.due }
