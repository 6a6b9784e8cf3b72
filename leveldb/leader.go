package leveldb

import (
	"context"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// This file makes the active machine the Raft leader. That saves a round trip per call, and makes
// lease reads local. Safety does not depend on it.

const (
	// The delay between attempts grows from minClaimDelay to maxClaimDelay. It starts short because
	// the first attempt can collide with the leadership transfer of a predecessor that is stopping.
	// Later attempts are rare, since each transfer pauses writes.
	minClaimDelay, maxClaimDelay = 4 * time.Second, time.Minute
	// claimTimeout limits one attempt.
	claimTimeout = 3 * time.Second
	// stepAsideBackoff is how long a leader that could not replicate makes no attempt. If the cause
	// persists, each of its terms stalls the cluster.
	stepAsideBackoff = time.Hour
)

// keepLeadership periodically claims the leadership, until ctx is done.
func (m *member) keepLeadership(ctx context.Context) {
	for delay := minClaimDelay; syncutil.Sleep(ctx, delay); delay = min(4*delay, maxClaimDelay) {
		m.claimLeadership(ctx)
	}
}

// claimLeadership transfers the leadership to this machine, if it is a follower that is fit to
// lead. If it leads already, the claim keeps it from handing over to a faster voter, from which it
// would take the leadership back. A failure is only logged.
func (m *member) claimLeadership(ctx context.Context) {
	stats := m.node.Stats()
	if !fitToLead(stats) || m.watcher.steppedAsideWithin(stepAsideBackoff) {
		return
	}

	attempt, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	allowed, err := m.placementAllows(attempt, stats)
	if allowed {
		err = m.node.TransferLeadership(attempt, stats.Address)
	}
	if err != nil && ctx.Err() == nil && stats.State != skiff.StateLeader {
		m.log().Info("the active machine could not become the leader, and will try again", "reason", err)
	}
}

// fitToLead reports whether a node is a healthy voter that is not weakened.
func fitToLead(s skiff.Stats) bool {
	isVoter := slices.Contains(s.Peers, skiff.Member{Address: s.Address, Voter: true})
	return isVoter && (s.State == skiff.StateFollower || s.State == skiff.StateLeader) && s.Ready && s.Damage == ""
}

// placementAllows reports whether the placement policy ranks this node's region at least as high as
// the leader's. Otherwise the policy would undo the transfer.
func (m *member) placementAllows(ctx context.Context, self skiff.Stats) (bool, error) {
	policy, err := m.Cluster().Placement(ctx)
	if err != nil {
		return false, err
	}

	better := policy.Prefer
	if i := slices.Index(better, self.Region); i >= 0 {
		better = better[:i]
	}
	if len(better) == 0 {
		return true, nil
	}

	peers, err := m.node.Peers(ctx)
	if err != nil {
		return false, err
	}
	leader := slices.IndexFunc(peers, func(p skiff.MemberStatus) bool { return p.Address == self.Leader })
	return leader >= 0 && !slices.Contains(better, peers[leader].Region), nil
}
