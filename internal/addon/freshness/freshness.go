// Package freshness tells up to what time a watch has returned all writes. Caches, mirrors and links
// report that time as Current.
package freshness

import (
	"iter"
	"time"

	"github.com/skiffdb/skiff"
)

// Interval is the interval of progress notifications that keeps their time at most about one second
// old: a notification is one interval old when it arrives, and two when the next one does.
const Interval = 500 * time.Millisecond

// DateNotifications passes on the commits of a watch, and sets the Time of progress notifications.
// The watch has then returned all writes that were acknowledged before that time, by this process's
// clock. Time stays zero if a notification proves nothing: it is stale, or the first one of a watch
// that has no snapshot.
//
// The time of arrival would be too late, because a notification can wait behind a backlog or in the
// network. But a node requests the read index for a notification only after the watch has returned
// the previous one. So each notification gets the time at which the previous one arrived.
func DateNotifications(commits iter.Seq2[skiff.Commit, error]) iter.Seq2[skiff.Commit, error] {
	return func(yield func(skiff.Commit, error) bool) {
		started := time.Now()
		var covered time.Time // the next notification covers all writes before this time
		for commit, err := range commits {
			switch {
			case commit.Copy && covered.IsZero(): // a snapshot is a linearizable read
				covered = started
			case commit.Stale:
				covered = time.Now()
			case err == nil && !commit.Copy && len(commit.Changes) == 0:
				commit.Time, covered = covered, time.Now()
			}

			if !yield(commit, err) {
				return
			}
		}
	}
}
