package raftlog

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// The backlog is the prefix of the log that the retention policy has given up, but that is still on
// disk. A leader keeps the part of it that lagging followers need, to spare them a snapshot transfer.
//
// For example, a snapshot is at index 9,000, and the policy keeps 1,000 entries. The backlog then
// ends at 8,000. A follower went down at 3,000, so the log starts there. When that follower has
// reached 5,000, the next compaction or [Log.Trim] removes the entries up to 4,999.
//
// Invariants:
//   - A durable snapshot covers the backlog. So any prefix of it can go at any time.
//   - The backlog only postpones removals. The log always has what the policy alone would keep.

// Followers describes what a leader's followers lack. The zero value keeps no backlog.
type Followers struct {
	Term    uint64   // the leader's term
	Matches []uint64 // the match index of each follower in that term; 0 if unknown
	// MaxBytes limits the entries after a match index, or after a [Hold]. Nothing is kept for a
	// follower that lacks more, since it needs a snapshot anyway.
	MaxBytes int64
}

const (
	// maxFollowerLag is the most entries that are kept for a follower. A trackedEntry has 16 bytes, so
	// they take 256 MiB of memory.
	maxFollowerLag = 16 << 20
	// minReplaySize is the least that the average entry counts toward Followers.MaxBytes. A follower
	// syncs once per 64 entries. At 1 ms per sync, an entry takes as long as 1 KiB of a snapshot.
	minReplaySize = 1 << 10
	// snapshotsPerStep limits the files that one compaction deletes, as a multiple of Retention.Grown.
	// Deleting a GiB can take over a second. A shutdown waits for the current step, and the start after
	// a crash completes it.
	snapshotsPerStep = 4
)

// Trim removes the part of the backlog that no follower needs, step by step until ctx is done. raft
// compacts only after a snapshot, which an idle, full or just restarted node does not take. Trim may
// run beside raft. Like a compaction by raft, it reports an error to Config.Failed.
func (l *Log) Trim(ctx context.Context) {
	if l.config.Retention.Followers == nil {
		return
	}

	l.recomputeBacklog()
	for more := true; more && ctx.Err() == nil; {
		more = l.trimStep()
	}
}

// trimStep removes one step of the backlog, and reports whether there was any.
func (l *Log) trimStep() (removed bool) {
	defer l.lockTruncation()()

	first, end, err := l.retained.bounds()
	if err != nil || first == 0 { // raft reports a log that is unreadable
		return false
	}

	last := l.retained.lastUnneeded(first, end)
	if last < first || l.isStale() {
		return false
	}
	return l.raft.write("truncate the log", func() error { return l.retained.removePrefix(first, last) }) == nil
}

// recomputeBacklog finds the end of the backlog after a restart, since that index is not stored. It
// applies the retention policy as a compaction would have done at the latest installed snapshot, the
// log's base. That reads the trailing entries, so it runs once, and not when the log is opened.
func (l *Log) recomputeBacklog() {
	if l.backlogIsKnown.Load() {
		return
	}
	defer l.backlogIsKnown.Store(true)

	base := l.BaseIndex()
	first, err := l.FirstIndex()
	if err != nil || first == 0 || first >= base {
		return
	}

	var removable uint64
	err = errs.CatchCorruption(func() (err error) {
		removable, err = l.retained.lastRemovable(first, base-1, base)
		return err
	})
	if err != nil {
		return // a compaction has just removed an entry, or the next one finds the backlog
	}

	defer l.lockTruncation()()
	l.retained.extendBacklog(min(removable, l.BaseIndex()))
}

// extendBacklog adds the entries up to last to the backlog. A durable snapshot must cover them.
func (l *retainedLog) extendBacklog(last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.backlogEnd = max(l.backlogEnd, last)
}

// limitBacklog takes the entries after last out of the backlog.
func (l *retainedLog) limitBacklog(last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.backlogEnd = min(l.backlogEnd, last)
}

// lastUnneeded returns the last index of the backlog that the next step may remove. It is below
// first if there is none. first and end are the bounds of the log, which must not be empty.
func (l *retainedLog) lastUnneeded(first, end uint64) uint64 {
	l.mu.Lock()
	last := min(l.backlogEnd, end-1)
	l.mu.Unlock()

	if last < first || l.policy.Followers == nil {
		return last
	}

	// The holds come first: a follower has its match index before its hold is released.
	needed := l.heldIndexes(first)
	followers := l.policy.Followers()

	oldest := max(first, l.lastUntracked(end))
	for _, match := range followers.Matches {
		// A follower that has accepted nothing in this term may need any entry of an earlier term.
		if match == 0 && l.precedesTerm(oldest, followers.Term) {
			match = oldest
		}
		needed = append(needed, match)
	}

	for _, from := range needed {
		if from >= oldest && from <= last && l.worthReplaying(from, end, followers.MaxBytes) {
			last = from - 1 // raft reads the follower's last entry for its term
		}
	}
	return min(last, l.stepEnd())
}

// lastUntracked returns the index before the tracked entries, in a log that ends at end. No backlog
// is kept before it, because the sizes of those entries could take minutes to read.
func (l *retainedLog) lastUntracked(end uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.entries) == 0 {
		return end
	}
	return l.first - 1
}

// precedesTerm reports whether the entry at index is readable, and of an earlier term.
func (l *retainedLog) precedesTerm(index, term uint64) bool {
	var entry raft.Log
	err := errs.CatchCorruption(func() error { return l.GetLog(index, &entry) })
	return err == nil && entry.Term < term
}

// worthReplaying reports whether the entries after match, up to end, are within the limits for a
// follower. They must be tracked.
func (l *retainedLog) worthReplaying(match, end uint64, maxBytes int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	count := int64(end - match)
	onDisk := l.endOffset - l.offsetOf(match+1) + count*entryOverhead
	return count <= maxFollowerLag && max(onDisk, count*minReplaySize) <= maxBytes
}
