package consensus

import (
	"context"
	"slices"
	"time"
)

// This file has what a leader needs to compare itself with the other voters; see package admin.

// CommitEstimate returns about how long this leader takes for a commit, judging by its last write
// and its heartbeats. It returns 0 with fewer than three voters, where no leader would be faster.
func (r *Raft) CommitEstimate() time.Duration {
	var roundTrips []time.Duration
	for _, s := range r.OtherVoters() {
		roundTrips = append(roundTrips, r.Transport.Acks.latestOf(s.ID).mean)
	}
	if len(roundTrips) < 2 {
		return 0
	}
	slices.Sort(roundTrips)
	followersNeeded := (len(roundTrips) + 1) / 2
	return max(r.writeLatency(), roundTrips[followersNeeded-1])
}

// DiskLatency returns the duration of the last write to the log, or of the current one if that is
// longer.
func (r *Raft) DiskLatency() time.Duration {
	current, _ := r.stores.Log.WriteTimes()
	return max(current, r.writeLatency())
}

// WhileDrained holds back new proposals, and calls fn once the earlier ones are committed, so that the
// links to a majority are empty. It does not call fn if that takes longer than an election timeout.
func (r *Raft) WhileDrained(ctx context.Context, fn func()) {
	defer r.proposals.Pause()()
	ctx, cancel := context.WithTimeout(ctx, r.config.ElectionTimeout)
	defer cancel()
	select {
	case <-r.proposals.Idle():
		fn()
	case <-ctx.Done():
	}
}

// WrittenBytes returns the size of all entries that this process has written to the log.
func (r *Raft) WrittenBytes() int64 { return r.stores.Log.WrittenBytes() }

// PendingBytes returns the size of this leader's proposals in flight.
func (r *Raft) PendingBytes() int64 { return int64(r.proposals.InFlight()) }
