package replica

import (
	"context"
	"fmt"
	"sync"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Behind is the error of a node that has not yet applied everything that its leader had committed
// when the node started to follow it. Later writes do not count, so a steady write load cannot keep
// a node behind.
type Behind struct {
	Leader               string
	First, Applied, Last uint64 // log indexes: applied at the start, applied now, and the target
}

func (b *Behind) Error() string {
	return fmt.Sprintf("%s of the leader, %s", b.Progress(), address.Short(b.Leader))
}

// Progress says how far the node is, as in "has applied 3 of 10 log entries". A node that started
// empty does not know the total, because a restored cluster's log begins at an index above 10^15.
func (b *Behind) Progress() string {
	switch {
	case b.Applied == 0:
		return "has not yet applied any log entries"
	case b.First == 0:
		return fmt.Sprintf("has yet to apply %d log entries", b.Last-min(b.Applied, b.Last))
	}
	return fmt.Sprintf("has applied %d of %d log entries", b.Applied-b.First, b.Last-b.First)
}

// catchUp caches the log index that this node must apply to be caught up with its leader. The zero
// value is ready to use.
type catchUp struct {
	mu     sync.Mutex
	term   uint64 // the leader's term
	target Behind
}

// CatchUp returns a [*Behind] until this node has caught up with its leader, and nil afterwards. It
// does not wait for entries. It requests the target index once per leader and term.
func (r *Replica) CatchUp(ctx context.Context) error {
	onLeader := func(context.Context) error { return nil } // a leader is never behind
	return r.AtLeader(ctx, onLeader, func(ctx context.Context, leader string) error {
		term := r.raft.CurrentTerm()
		if b, known := r.catchUp.progress(leader, term, r.state.Applied()); known {
			return b.orNil()
		}
		appliedAtStart := r.state.Applied()
		index, err := r.TryReadIndex(ctx, ByHeartbeats)
		if err != nil {
			return err
		}
		r.catchUp.mu.Lock()
		r.catchUp.term = term
		r.catchUp.target = Behind{Leader: leader, First: min(appliedAtStart, index), Last: index}
		r.catchUp.mu.Unlock()
		b, _ := r.catchUp.progress(leader, term, r.state.Applied())
		return b.orNil()
	})
}

// Behind is like CatchUp, but uses only the cached target. It returns nil if the node has caught
// up, or if the target for the current leader is unknown.
func (r *Replica) Behind() *Behind {
	b, known := r.catchUp.progress(r.raft.Leader(), r.raft.CurrentTerm(), r.state.Applied())
	if !known || b.Applied >= b.Last {
		return nil
	}
	return &b
}

// progress returns the cached target, with Applied filled in. known is false unless the target was
// requested from this leader in this term.
func (c *catchUp) progress(leader string, term, applied uint64) (b Behind, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b = c.target
	b.Applied = max(applied, b.First)
	return b, c.term == term && b.Leader == leader && leader != ""
}

// orNil returns b as an error, or nil if the node has caught up.
func (b Behind) orNil() error {
	if b.Applied >= b.Last {
		return nil
	}
	return &b
}
