package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
)

// One rule holds for removals and demotions: before a vote is taken away, a quorum of the remaining
// voters has stored an entry from after the request, and from after the previous step.
//
// A configuration takes effect when it is appended (Ongaro's thesis, section 4.1). If its quorum stores
// nothing, all writes stop, and no change can undo it. As long as the old voter has its vote, that
// voter can keep the cluster going, or restore the quorum by a restart.
//
// Heartbeats are no evidence, because a member with a hung disk acknowledges them. Nor is an old entry:
// a member that hangs in an idle cluster has them all.
//
// A forced removal is exempt. A stopping voter without a standby is too, in part: see removal.syncIndex.

// maxSyncWait bounds each wait of a removal, whatever the timeouts are. A stopping voter has only
// seconds to leave, and its removal can wait several times.
const maxSyncWait = 2 * time.Second

// A lagError means that fewer than a quorum of voters have stored the log up to index.
type lagError struct {
	voters []raft.Server
	index  uint64
}

func (lagError) Error() string {
	return "the member stays a voter, because too few of the others are in sync"
}

// checkQuorumWithout returns nil if the vote of address may be taken away. The error is ErrQuorum
// unless a quorum of the other voters is responsive. It is a lagError unless such a quorum has stored
// the log up to index, and the latest promotion: a new voter can hang right after its catch-up.
func (l *Leader) checkQuorumWithout(ctx context.Context, servers []raft.Server, address string, index uint64) error {
	remaining := votersWithout(servers, address)
	if len(remaining) == 0 {
		return fmt.Errorf("%w: %s is the only voter", errs.ErrQuorum, address)
	}

	unresponsive, err := l.Unresponsive(ctx, remaining, quorumOf(remaining))
	if err != nil {
		return err
	}
	if len(remaining)-len(unresponsive) < quorumOf(remaining) {
		return fmt.Errorf("%w: without %s there are %d voters, and too few of them are responsive; down or stalled: %s",
			errs.ErrQuorum, address, len(remaining), strings.Join(unresponsive, ", "))
	}

	index = max(index, l.LastPromotion())
	if l.CountStored(consensus.Addresses(remaining), index) < quorumOf(remaining) {
		return lagError{voters: remaining, index: index}
	}
	return nil
}

func quorumOf(voters []raft.Server) int { return len(voters)/2 + 1 }

// reconfigureInSync is Reconfigure for the change c, whose next calls checkQuorumWithout. After a
// lagError it waits for the voters, and retries. Other changes go ahead meanwhile, because a voter can
// need minutes to catch up, and may be removed instead.
//
// A stopping voter gets ErrQuorum after one wait that times out, and asks again. It must learn in time
// that it is still a member, and only that voter knows its deadline.
func (l *Leader) reconfigureInSync(
	ctx context.Context, c membership.Change, next func([]raft.Server) (consensus.Change, error),
) error {
	for {
		err := l.Reconfigure(ctx, c.Address, next)
		lag, lags := errors.AsType[lagError](err)
		if !lags {
			return err
		}

		switch inSync := l.awaitQuorum(ctx, lag); {
		case ctx.Err() != nil:
			return session.GaveUp(errs.ContextError(ctx), lag)
		case !inSync && c.Stop != membership.NotStopping:
			return fmt.Errorf("%w: %w", errs.ErrQuorum, lag)
		}
	}
}

// awaitQuorum reports whether a quorum of the lagging voters stores their entry in time.
func (l *Leader) awaitQuorum(ctx context.Context, lag lagError) bool {
	ctx, cancel := l.withSyncTimeout(ctx)
	defer cancel()

	if l.LastIndex() < lag.index {
		_ = l.Barrier(ctx) // appends the entry, which need not commit
	}

	b := barrier{index: lag.index, overdue: ctx.Done()}
	return l.awaitStored(ctx, b, quorumOf(lag.voters), consensus.Addresses(lag.voters)...)
}

// withSyncTimeout limits the wait for members to store a barrier. That takes a few round trips, and
// an election timeout is at least four.
func (l *Leader) withSyncTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return sched.WithTimeout(ctx, min(2*l.config.ElectionTimeout, maxSyncWait))
}

// A barrier is the log entry that a member must store in time to be in sync.
type barrier struct {
	index   uint64
	overdue <-chan struct{} // closed when the time is up
}

// awaitStored reports whether enough of the members store the log up to b in time. If they have
// already, b may be overdue.
func (l *Leader) awaitStored(ctx context.Context, b barrier, enough int, members ...string) bool {
	for {
		changed := l.config.Raft.Transport.Match.Changed()
		if l.CountStored(members, b.index) >= enough {
			return true
		}

		select {
		case <-changed:
		case <-b.overdue:
			return false
		case <-ctx.Done():
			return false
		}
	}
}
