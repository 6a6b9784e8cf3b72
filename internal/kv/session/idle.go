package session

import (
	"context"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Table is the state machine's table of sessions. Its methods are safe for concurrent use.
type Table interface {
	// Applied returns the index of the last log entry that was applied.
	Applied() uint64
	// CloseIdleCommands returns commands that close the sessions which have been idle since a log
	// index, oldest first. It leaves at least keep sessions open, and returns no more than limit
	// commands.
	CloseIdleCommands(index uint64, keep, limit int) (cmds [][]byte)
}

// A writer that exits without closing its session leaks the session. When the session table fills
// up, the leader expires sessions that have been idle for a while. If the writer is still alive,
// its next write opens a new session.
const (
	longIdle  = 10 * time.Minute // idle timeout when the table is more than 50% full
	shortIdle = time.Minute      // idle timeout when it is more than 90% full

	// maxExpireBatch limits how many sessions are expired concurrently, so that their log entries
	// do not crowd out other writes.
	maxExpireBatch = 64
	// idleCheckInterval is how often the leader checks the session table.
	idleCheckInterval = time.Second
)

// ExpireIdle expires idle sessions until ctx is done. The caller runs it while the node is the
// leader. capacity is the maximum number of sessions in the table. propose applies a command.
//
// Idle time is measured on the leader's own clock, and only since its election. Cluster time must
// not decide anything, and a writer that could not send while there was no leader was not idle.
func ExpireIdle(ctx context.Context, table Table, capacity int, propose func(ctx context.Context, cmd []byte) error) {
	var applied []uint64 // applied index at each check, oldest first

	// closeIdleFor returns commands that close the sessions which have been idle for d, but
	// leaves keep sessions open. The index that was applied d ago stands in for that point in time.
	closeIdleFor := func(d time.Duration, keep int) [][]byte {
		checksAgo := int(d / idleCheckInterval)
		check := len(applied) - 1 - checksAgo
		if check < 0 {
			return nil
		}
		return table.CloseIdleCommands(applied[check], keep, maxExpireBatch)
	}

	for range syncutil.Every(ctx, idleCheckInterval) {
		applied = append(applied, table.Applied())
		const maxHistory = int(longIdle/idleCheckInterval) + 1
		applied = applied[max(0, len(applied)-maxHistory):]

		// Close sessions in batches, until none qualifies or a proposal fails. The fuller the table
		// is, the shorter the idle timeout.
		for closedSome := true; closedSome; {
			cmds := closeIdleFor(longIdle, capacity/2)
			if len(cmds) == 0 {
				cmds = closeIdleFor(shortIdle, capacity/10*9)
			}
			closedSome = len(cmds) > 0 && proposeAll(ctx, cmds, propose)
		}
	}
}

// proposeAll proposes commands concurrently, and reports whether all were applied.
func proposeAll(ctx context.Context, cmds [][]byte, propose func(ctx context.Context, cmd []byte) error) bool {
	errs := make([]error, len(cmds))
	var proposing sync.WaitGroup
	for i, cmd := range cmds {
		proposing.Go(func() { errs[i] = propose(ctx, cmd) })
	}
	proposing.Wait()

	for _, err := range errs {
		if err != nil {
			return false // the next check retries
		}
	}
	return true
}
