package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// handoverBackoff is the minimum time between two handovers of a node, whatever their reasons and
// outcomes. Each attempt pauses writes, and the fault may be one that every leader has.
const handoverBackoff = time.Minute

// A Reason checks whether this leader should give way to another voter, and returns nil if not. It is
// called about once a second, never concurrently. ctx is canceled when the leadership ends.
type Reason func(ctx context.Context) *Handover

// A Handover is a leadership transfer on which a leader has decided by itself.
type Handover struct {
	Why      error // for the operator
	Transfer func(context.Context) error
}

// watchReasons makes the handovers of this node, until ctx is done.
func (l *Leader) watchReasons(ctx context.Context, damaged Reason) {
	var current *reasons
	var attempted time.Time
	for range syncutil.Every(ctx, min(time.Second, 2*l.config.HeartbeatTimeout)) {
		term, err := l.Term()
		if err != nil {
			continue
		}
		if current == nil || current.term != term {
			current = &reasons{term, damaged, (&inboundWatch{leader: l}).handover, (&paceWatch{leader: l}).handover}
		}
		leading, cancel := l.config.Raft.WhileLeading(ctx)
		h := current.check(leading, time.Since(attempted) < handoverBackoff)
		stillLeads := leading.Err() == nil
		cancel()
		if h != nil && stillLeads {
			attempted = time.Now()
			l.carryOut(ctx, h)
		}
	}
}

// reasons are the checks of one term.
type reasons struct {
	term                   uint64
	damaged, inbound, slow Reason
}

// check returns the handover of the most serious reason that applies, or nil.
func (r *reasons) check(ctx context.Context, backingOff bool) *Handover {
	blocked := r.inbound(ctx) // in any case, because it also admits voters
	if backingOff {
		return nil
	}
	if h := cmp.Or(r.damaged(ctx), blocked); h != nil {
		return h
	}
	return r.slow(ctx)
}

// carryOut makes a handover, and reports it to the operator.
func (l *Leader) carryOut(ctx context.Context, h *Handover) {
	switch err := h.Transfer(ctx); {
	case err == nil, !l.config.Raft.IsLeader(): // an error then concerns only the successor
		l.config.Warn(h.Why, "gave up the leadership")
	case ctx.Err() == nil:
		l.config.Warn(fmt.Errorf("%w; the transfer has failed: %w", h.Why, err), "cannot give up the leadership")
	}
}
