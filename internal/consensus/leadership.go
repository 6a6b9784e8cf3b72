package consensus

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
)

var (
	// ErrNotLeading means that this member is not the leader, or not ready to serve as one.
	ErrNotLeading = fmt.Errorf("%w: this node does not lead", errs.ErrNoLeader)
	// ErrLeaderChanged means that the leader changed while the request was in progress.
	ErrLeaderChanged = fmt.Errorf("%w: it has changed", errs.ErrNoLeader)
)

// observe reports raft's state and its leader to the node, now and at each change.
func (r *Raft) observe(instance *raft.Raft) {
	node := r.config.Node
	node.StateChanged(raft.Follower) // raft's initial state
	// A filter receives every observation, whereas a channel could drop a short-lived state. raft
	// calls the filter on its own goroutines, one of which may handle a heartbeat.
	instance.RegisterObserver(raft.NewObserver(nil, false /* blocking */, func(o *raft.Observation) bool {
		switch seen := o.Data.(type) {
		case raft.RaftState:
			r.memberChanges.Add(1)
			node.StateChanged(seen)
		case raft.LeaderObservation:
			node.LeaderChanged(leaderOf(instance, r.config.Self))
		case raft.PeerObservation:
			r.memberChanges.Add(1)
		}
		return false // the observer has no channel to deliver to
	}))
	node.StateChanged(instance.State())
	node.LeaderChanged(r.Leader())
}

// leaderOf returns self if this member is the leader, and otherwise the leader that raft follows,
// or "". On a leader, raft's own LeaderWithID can return the previous leader: raft stores the
// sender of each heartbeat, even if this member was elected after the heartbeat arrived.
func leaderOf(instance *raft.Raft, self string) string {
	if instance.State() == raft.Leader {
		return self
	}
	_, id := instance.LeaderWithID()
	return string(id)
}

// watchLeader wakes the callers that depend on the current leader (see [Raft.Epoch]) whenever
// raft's leader changes. It also prepares this member to serve when it is elected.
func (r *Raft) watchLeader() {
	instance := r.raft.Load()
	observations := make(chan raft.Observation, 16)
	observer := raft.NewObserver(observations, false /* blocking */, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	instance.RegisterObserver(observer)
	defer instance.DeregisterObserver(observer)
	for {
		select {
		case <-observations:
		case leads := <-instance.LeaderCh():
			if leads {
				r.prepareToLead()
			}
		case <-r.ctx.Done():
			return
		}
		r.nextEpoch()
	}
}

// prepareToLead waits until this new leader has applied all earlier entries, and its node is ready.
func (r *Raft) prepareToLead() {
	for try := 0; r.IsLeader(); try++ {
		term := r.CurrentTerm()
		err := r.Barrier(r.ctx)
		if err == nil {
			err = r.config.Node.Prepare(r.ctx)
		}
		if err == nil && r.CurrentTerm() == term {
			r.serveAs(term)
			return
		}
		backoff := r.config.RetryWait << min(try, 4) // doubles up to 16 times RetryWait
		if r.pause(r.ctx, backoff) != nil {
			return
		}
	}
}

// serveAs makes this member serve as the leader of a term. It notifies the node before that becomes
// visible, and only once per term: raft may announce one election twice.
func (r *Raft) serveAs(term uint64) {
	if r.readyTerm.Load() != term {
		r.config.Node.Leading(term)
		r.readyTerm.Store(term)
	}
}

// nextEpoch cancels the context that Epoch has returned, and creates the next. That wakes all
// callers that depend on the current leader. It is called when raft's leader changes or is lost,
// when this member becomes the leader or steps down, and when its disk stall as the leader begins
// or ends.
func (r *Raft) nextEpoch() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endEpoch()
	r.epoch, r.endEpoch = context.WithCancel(context.Background())
	r.epochBegan = time.Now()
}

// Epoch returns a context that is canceled when the leader may have changed or was lost. Call Epoch
// before reading the leader, so that no change is missed.
func (r *Raft) Epoch() context.Context {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.epoch
}

// LastChange returns when the leader last changed or was lost; zero before the first change.
func (r *Raft) LastChange() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.epochBegan
}

// Term returns the current term if this member is the leader and ready to serve, or else
// [ErrNotLeading].
func (r *Raft) Term() (uint64, error) {
	term := r.CurrentTerm()
	if !r.IsLeader() || r.readyTerm.Load() != term || r.leaderStalled.Load() {
		return 0, ErrNotLeading
	}
	return term, nil
}

// AwaitReady waits while this member is a new leader that does not serve yet, for at most
// HeartbeatTimeout. No event tells a follower when that ends, so a refusal would cost it a backoff.
func (r *Raft) AwaitReady(ctx context.Context) {
	preparing := func() bool { return r.IsLeader() && r.readyTerm.Load() != r.CurrentTerm() }
	if !preparing() {
		return
	}
	ctx, cancel := sched.WithTimeout(ctx, r.config.HeartbeatTimeout)
	defer cancel()
	for epoch := r.Epoch(); preparing() && ctx.Err() == nil; epoch = r.Epoch() {
		select {
		case <-epoch.Done():
		case <-ctx.Done():
		}
	}
}

// leadsIn reports whether this member is the leader of a term.
func (r *Raft) leadsIn(term uint64) bool { return r.IsLeader() && r.CurrentTerm() == term }

// WhileLeading returns a context that is canceled, with the cause [ErrNotLeading], when this member
// is no longer the leader.
func (r *Raft) WhileLeading(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		for ctx.Err() == nil {
			epoch := r.Epoch()
			if _, err := r.Term(); err != nil {
				cancel(err)
			}
			select {
			case <-epoch.Done():
			case <-ctx.Done():
			}
		}
	})
	return ctx, func() { cancel(nil); watch.Wait() }
}
