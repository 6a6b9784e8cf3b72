package replica

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// measureEvery is how often the leader reads the other voters' clocks. It is short, so that cluster
// time follows soon after a majority of the clocks are adjusted.
const measureEvery = time.Minute

// measureClocksLoop reads the other voters' clocks periodically while this node is the leader. A
// follower reads them once after each leader change: if it is elected next, it must stamp its first
// entries before a new measurement completes.
func (r *Replica) measureClocksLoop() {
	for {
		changed := r.LeaderChanged()
		var due <-chan time.Time   // nil on a follower
		if r.raft.Leader() != "" { // without a leader, this node may not have the list of voters yet
			r.MeasureClocks()
		}
		if r.raft.IsLeader() {
			due = time.After(r.untilNextMeasurement())
		}
		select {
		case <-due:
		case <-changed:
		case <-r.ctx.Done():
			return
		}
	}
}

// untilNextMeasurement returns how long the leader waits before it reads the clocks again. After a
// downtime, the leases wait for the first result.
func (r *Replica) untilNextMeasurement() time.Duration {
	if r.config.Time.Now() == 0 {
		return time.Second
	}
	return measureEvery
}

// MeasureClocks reads the other voters' clocks, and returns when every request has succeeded or
// failed.
func (r *Replica) MeasureClocks() {
	r.config.Time.Measure(consensus.Addresses(r.raft.OtherVoters()), r.askClock)
	r.leases.CheckClock()
}

// askClock returns a voter's wall clock, in microseconds since 1970.
func (r *Replica) askClock(voter string) (int64, error) {
	ctx, cancel := context.WithTimeout(r.ctx, r.config.RPCTimeout) // no grace: a late reading is imprecise
	defer cancel()
	return protocol.DecodeTime(r.peers.Call(ctx, voter, protocol.MethodClock, nil))
}
