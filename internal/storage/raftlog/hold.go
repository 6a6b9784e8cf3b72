package raftlog

import (
	"math"
	"slices"
	"time"
)

// maxHoldFactor limits the entries that are kept for followers that are receiving a snapshot, as a
// multiple of Retention.Bytes. Otherwise a follower that is slower than the write rate would keep
// the log from ever being compacted. [Followers.MaxBytes] can allow more.
const maxHoldFactor = 16

// Hold protects entries from log compaction, for a follower that is receiving a snapshot and will
// need the entries after it. It is safe for concurrent use.
type Hold struct {
	log *retainedLog

	// log.mu guards these fields.
	index    uint64
	used     time.Time
	onBroken func()
}

// Hold protects the entries from index on, until the hold is released or has not been used for
// Retention.HoldTimeout.
func (l *Log) Hold(index uint64) *Hold { return l.retained.hold(index) }

// LowestHold returns the lowest index that a [Hold] protects from compaction, and whether there is any
// hold.
func (l *Log) LowestHold() (lowest uint64, ok bool) {
	indexes := l.retained.heldIndexes(0)
	if len(indexes) == 0 {
		return 0, false
	}
	return slices.Min(indexes), true
}

func (l *retainedLog) hold(index uint64) *Hold {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := &Hold{log: l, index: index, used: time.Now(), onBroken: func() {}}
	l.holds[h] = struct{}{}
	return h
}

// OnBroken sets a function that is called once if a compaction removes held entries, because they
// exceed their limit. It must neither wait for the log nor write to it.
func (h *Hold) OnBroken(report func()) {
	h.log.mu.Lock()
	defer h.log.mu.Unlock()
	h.onBroken = report
}

// Use renews the hold, which protects a follower's entries from log compaction until it expires.
// Call it whenever the follower makes progress.
func (h *Hold) Use() { h.Advance(0) }

// Advance is like Use, but also gives up the entries before index, which the follower has by now.
func (h *Hold) Advance(index uint64) {
	h.log.mu.Lock()
	defer h.log.mu.Unlock()
	h.index = max(h.index, index)
	h.used = time.Now()
}

// IsRedundant reports whether the retention policy alone keeps twice the held entries. The margin
// is for the entries that are written until the follower advances again.
func (h *Hold) IsRedundant() bool {
	l := h.log
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.entries) == 0 || h.index+1 < l.first { // the sizes are unknown
		return false
	}

	last := l.first + uint64(len(l.entries)) - 1
	count := last - min(h.index, last)
	bytes := l.endOffset - l.offsetOf(h.index+1)
	return count <= l.policy.Entries/2 && bytes <= l.policy.Bytes/2
}

// Release releases the hold. It is idempotent.
func (h *Hold) Release() {
	h.log.mu.Lock()
	defer h.log.mu.Unlock()
	delete(h.log.holds, h)
}

// heldIndexes returns the first index that each [Hold] protects, in a log that starts at first. It
// also removes holds that have expired, or whose entries are gone: this node may itself have
// received a snapshot, which replaced its log. The entry at a hold's index is covered by the
// snapshot that the follower receives, so only the entries after it must exist.
func (l *retainedLog) heldIndexes(first uint64) (indexes []uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for h := range l.holds {
		if time.Since(h.used) > l.policy.HoldTimeout || h.index+1 < first {
			delete(l.holds, h)
		} else {
			indexes = append(indexes, max(h.index, first))
		}
	}
	return indexes
}

// applyHolds lowers last, the last index to remove, so that the held entries remain. first and end
// are the bounds of the log. It ignores each hold whose entries exceed maxHoldFactor times
// Retention.Bytes.
func (l *retainedLog) applyHolds(first, last, end uint64) (uint64, error) {
	for _, from := range l.heldIndexes(first) {
		if from > last {
			continue
		}
		fits, err := l.fitsInto(multiply(l.policy.Bytes, maxHoldFactor), from, end)
		if err != nil {
			return 0, err
		}
		if fits {
			last = from - 1
		}
	}
	return last, nil
}

// multiply returns bytes times factor, or about math.MaxInt64 if that would overflow.
func multiply(bytes, factor int64) int64 { return factor * min(bytes, math.MaxInt64/factor) }

// fitsInto reports whether the entries from first to last have at most the given bytes of data.
func (l *retainedLog) fitsInto(bytes int64, first, last uint64) (bool, error) {
	for index := last; index >= first && bytes >= 0; index-- {
		entry, err := l.infoAt(index)
		if err != nil {
			return false, err
		}
		bytes -= int64(entry.size)
	}
	return bytes >= 0, nil
}

// breakHolds releases and reports the holds that needed any of the removed entries up to last.
func (l *retainedLog) breakHolds(last uint64) {
	var reports []func()
	l.mu.Lock()
	for h := range l.holds {
		if h.index < last {
			delete(l.holds, h)
			reports = append(reports, h.onBroken)
		}
	}
	l.mu.Unlock()
	for _, report := range reports {
		report()
	}
}
