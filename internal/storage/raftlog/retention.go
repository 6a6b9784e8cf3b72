package raftlog

import (
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Retention configures how much of the log stays after a snapshot, and when a snapshot is due.
type Retention struct {
	Entries uint64        // how many entries stay, at least one
	Time    time.Duration // entries that are younger than this stay, too
	Bytes   int64         // how much data they may have together; the last entry always stays

	// Grown is how many bytes the log may grow by before a snapshot is due.
	Grown int64

	// HoldTimeout is how long a [Hold] counts after its last use.
	HoldTimeout time.Duration
}

// heldFactor bounds what stays for followers that receive a snapshot: this many times
// Retention.Bytes. Otherwise, one that is slower than the writes would keep the whole log.
const heldFactor = 16

// retainedLog keeps more entries than raft would when it removes those that a snapshot covers. raft
// only considers their number. It considers neither their size, nor that a follower which receives
// a snapshot needs the entries after it.
//
// raft is configured to keep one entry behind a snapshot. So a removal that reaches the end of the
// log is not for a snapshot, and is done as requested.
type retainedLog struct {
	raft.LogStore
	policy Retention
	opened time.Time
	due    chan struct{} // has a token when the log has grown enough for a snapshot

	mu    sync.Mutex
	grown int64
	// stored has the entries from index first to the end of the log. Those from before the log was
	// opened are unknown.
	first  uint64
	stored []stored
	// idle has the indexes of those entries that raft does not pass to the state machine.
	idle  map[uint64]bool
	holds map[*Hold]struct{}
	shed  uint64 // the policy does not keep entries up to this index, see Log.Shed
}

// stored is what is known of an entry.
type stored struct {
	size int
	at   time.Duration // since the log was opened; 0 for earlier ones
}

func newRetainedLog(store raft.LogStore, policy Retention) *retainedLog {
	return &retainedLog{LogStore: store, policy: policy, opened: time.Now(), due: make(chan struct{}, 1), holds: map[*Hold]struct{}{}, idle: map[uint64]bool{}}
}

// StoreLog implements raft.LogStore.
func (l *retainedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l *retainedLog) StoreLogs(logs []*raft.Log) error {
	if err := l.LogStore.StoreLogs(logs); err != nil || len(logs) == 0 {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if logs[0].Index != l.first+uint64(len(l.stored)) {
		l.first, l.stored = logs[0].Index, nil
	}
	for _, entry := range logs {
		l.stored = append(l.stored, stored{len(entry.Data), time.Since(l.opened)})
		delete(l.idle, entry.Index) // of an entry that this one replaces
		if !IsForState(entry) {
			l.idle[entry.Index] = true
		}
		l.grown += int64(len(entry.Data))
	}
	if l.grown >= l.policy.Grown {
		l.grown = 0
		select {
		case l.due <- struct{}{}:
		default:
		}
	}
	return nil
}

// DeleteRange implements raft.LogStore.
func (l *retainedLog) DeleteRange(first, last uint64) error {
	end, err := l.LastIndex()
	if err != nil {
		return err
	}
	if last < end {
		if last, err = l.cut(first, last, end); err != nil || last < first {
			return err
		}
	}
	if err := l.LogStore.DeleteRange(first, last); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch known := l.first + uint64(len(l.stored)); {
	case last < end && len(l.stored) > 0 && last >= l.first:
		l.stored = append([]stored(nil), l.stored[last+1-l.first:]...)
		l.first = last + 1
	case last >= end && first > l.first && first < known:
		l.stored = l.stored[:first-l.first]
	case last >= end:
		l.first, l.stored = 0, nil
	}
	maps.DeleteFunc(l.idle, func(index uint64, _ bool) bool { return first <= index && index <= last })
	return nil
}

// IsForState reports whether raft passes an entry to the state machine.
func IsForState(entry *raft.Log) bool {
	return entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration
}

// ForState reports whether raft passes the entry at index to the state machine. It reads the entry
// only if that is from before the log was opened.
func (l *Log) ForState(index uint64) (bool, error) { return l.retained.forState(index) }

func (l *retainedLog) forState(index uint64) (bool, error) {
	l.mu.Lock()
	if index >= l.first && index < l.first+uint64(len(l.stored)) {
		defer l.mu.Unlock()
		return !l.idle[index], nil
	}
	l.mu.Unlock()
	var entry raft.Log
	err := l.GetLog(index, &entry)
	return IsForState(&entry), err
}

// cut returns the last index that may be removed from a log that ends at end. It is at most last.
func (l *retainedLog) cut(first, last, end uint64) (uint64, error) {
	kept, bytes := end, int64(0)                   // entries from kept on stay
	recent := time.Since(l.opened) - l.policy.Time // when the oldest entry was stored that is young
	for index := end; index >= first; index-- {
		entry, err := l.entry(index)
		if err != nil {
			return 0, err
		}
		if end-index >= l.policy.Entries && (l.policy.Time == 0 || entry.at <= recent) {
			break
		}
		if bytes += int64(entry.size); bytes > l.policy.Bytes && index < end {
			break
		}
		kept = index
	}
	l.mu.Lock()
	kept = max(kept, min(l.shed+1, end))
	l.mu.Unlock()
	return l.cutForHolds(first, min(last, kept-1), end)
}

// entryOverhead is about how many bytes an entry takes on disk besides its data.
const entryOverhead = 64

// Shed overrides the retention policy when disk space is short: the next snapshot removes the
// oldest entries, about so many bytes of them, unless a [Hold] keeps them. The latest entries of
// keep bytes stay. Shed reports whether there is anything to remove.
func (l *Log) Shed(bytes, keep int64) bool {
	first, errFirst := l.retained.FirstIndex()
	end, errEnd := l.retained.LastIndex()
	if errFirst != nil || errEnd != nil {
		return false
	}
	size := func(index uint64) int64 {
		entry, _ := l.retained.entry(index) // removed meanwhile, or raft reports the error
		return int64(entry.size) + entryOverhead
	}
	for ; end > first && keep > size(end); end-- {
		keep -= size(end)
	}
	next := first
	for ; next < end && bytes > 0; next++ {
		bytes -= size(next)
	}
	if next == first {
		return false
	}
	l.retained.mu.Lock()
	defer l.retained.mu.Unlock()
	l.retained.shed = next - 1
	return true
}

// cutForHolds is cut for the entries that followers need which are receiving a snapshot.
func (l *retainedLog) cutForHolds(first, last, end uint64) (uint64, error) {
	from, held := l.held(first)
	if !held || from > last {
		return last, nil
	}
	var bytes int64
	for index := end; index >= max(from, first); index-- {
		entry, err := l.entry(index)
		if err != nil {
			return 0, err
		}
		if bytes += int64(entry.size); bytes > heldFactor*l.policy.Bytes {
			return last, nil
		}
	}
	return from - 1, nil
}

func (l *retainedLog) entry(index uint64) (stored, error) {
	l.mu.Lock()
	if index >= l.first && index < l.first+uint64(len(l.stored)) {
		defer l.mu.Unlock()
		return l.stored[index-l.first], nil
	}
	l.mu.Unlock()
	var entry raft.Log
	err := l.GetLog(index, &entry)
	return stored{size: len(entry.Data)}, err
}

// SizeOf returns how many bytes the entries from first to last have, if that is known
// without reading them.
func (l *Log) SizeOf(first, last uint64) (bytes int64, known bool) {
	return l.retained.known(first, last)
}

func (l *retainedLog) known(first, last uint64) (bytes int64, ok bool) {
	if first > last {
		return 0, true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if first < l.first || last >= l.first+uint64(len(l.stored)) {
		return 0, false
	}
	for index := first; index <= last; index++ {
		bytes += int64(l.stored[index-l.first].size)
	}
	return bytes, true
}

// total returns how many bytes all entries have, as far as that is known.
func (l *retainedLog) total() (bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.stored {
		bytes += int64(s.size)
	}
	return bytes
}

// SnapshotDue returns a channel that has a token when the log has grown by Retention.Grown
// since the last token.
func (l *Log) SnapshotDue() <-chan struct{} { return l.retained.due }

// Hold keeps entries in the log for a follower that receives a snapshot, and needs those
// that follow it.
type Hold struct {
	log   *retainedLog
	index uint64
	used  time.Time // guarded by log.mu
}

// Hold keeps the entries from index on until the hold is released, or has not been used for
// Retention.HoldTimeout.
func (l *Log) Hold(index uint64) *Hold { return l.retained.hold(index) }

// Held returns the lowest index that is held; false if none is.
func (l *Log) Held() (lowest uint64, held bool) { return l.retained.held(0) }

func (l *retainedLog) hold(index uint64) *Hold {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := &Hold{log: l, index: index, used: time.Now()}
	l.holds[h] = struct{}{}
	return h
}

// Use is called when the follower makes progress.
func (h *Hold) Use() {
	h.log.mu.Lock()
	defer h.log.mu.Unlock()
	h.used = time.Now()
}

// Release ends the hold. It may be called again.
func (h *Hold) Release() {
	h.log.mu.Lock()
	defer h.log.mu.Unlock()
	delete(h.log.holds, h)
}

// held is Held in a log that begins at first. It also removes holds that have expired, or whose
// entries are gone: this node may have received a snapshot itself, which replaced its log. The
// entry at the index of a hold is in the snapshot; only those after it are needed.
func (l *retainedLog) held(first uint64) (lowest uint64, any bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for h := range l.holds {
		switch {
		case time.Since(h.used) > l.policy.HoldTimeout || h.index+1 < first:
			delete(l.holds, h)
		case !any || h.index < lowest:
			lowest, any = h.index, true
		}
	}
	return lowest, any
}
