package admin

import (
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
	var (
		reasons   []Reason // the most serious first
		reasonsOf uint64   // their term
		attempted time.Time
	)
	for range syncutil.Every(ctx, min(time.Second, 2*l.config.HeartbeatTimeout)) {
		term, err := l.Term()
		if err != nil {
			continue
		}
		if term != reasonsOf {
			reasonsOf = term
			reasons = []Reason{damaged, (&inboundWatch{leader: l}).handover, (&paceWatch{leader: l}).handover}
		}
		// The checks also run during the backoff, because checkInbound admits voters.
		if h := l.firstHandover(ctx, reasons); h != nil && time.Since(attempted) >= handoverBackoff {
			attempted = time.Now()
			l.carryOut(ctx, h)
		}
	}
}

// firstHandover returns the handover of the first reason that applies, or nil.
func (l *Leader) firstHandover(ctx context.Context, reasons []Reason) *Handover {
	ctx, cancel := l.config.Raft.WhileLeading(ctx)
	defer cancel()
	for _, reason := range reasons {
		if h := reason(ctx); h != nil && ctx.Err() == nil {
			return h
		}
	}
	return nil
}

// carryOut makes a handover, and reports it to the operator.
func (l *Leader) carryOut(ctx context.Context, h *Handover) {
	switch err := h.Transfer(ctx); {
	case err == nil:
		l.config.Warn(h.Why, "gave up the leadership")
	case ctx.Err() == nil:
		l.config.Warn(fmt.Errorf("%w; the transfer has failed: %w", h.Why, err), "cannot give up the leadership")
	}
}
