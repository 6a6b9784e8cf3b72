package cluster

import (
	"fmt"
	"slices"

	"github.com/skiffdb/skiff"
)

// faultTolerance returns a line that states how many more voters can fail before writes fail, or
// why writes already fail. It returns "" if there are no voters, as on a node that has not joined
// yet.
func faultTolerance(peers []skiff.MemberStatus) string {
	up, all := availableVoters(peers)
	quorum := all/2 + 1
	count := fmt.Sprintf("voters available: %d of %d", up, all)
	switch spare := up - quorum; {
	case all == 0:
		return ""
	case spare < 0:
		return fmt.Sprintf("warning: no quorum (%s, %d needed)", count, quorum)
	case !slices.ContainsFunc(peers, knowsLeader), leaderOf(peers).Stalled:
		return fmt.Sprintf("warning: no leader (%s); if that lasts, the logs of the nodes say why", count)
	case readOnly(peers):
		return fmt.Sprintf("warning: the cluster is read-only, because too many disks are full (%s)", count)
	}
	full := fullVoters(peers) // count as failed: a quorum that needs them cannot accept writes
	if full > 0 {
		count += fmt.Sprintf(", %d with a full disk", full)
	}
	switch spare := up - full - quorum; spare {
	case 0:
		return fmt.Sprintf("warning: the cluster cannot survive another failure (%s)", count)
	case 1:
		return fmt.Sprintf("the cluster survives 1 more failure (%s)", count)
	default:
		return fmt.Sprintf("the cluster survives %d more failures (%s)", spare, count)
	}
}

func knowsLeader(p skiff.MemberStatus) bool {
	return p.Role == skiff.StateLeader || p.Stats != nil && p.Stats.Leader != ""
}

// leaderOf returns the leader with the highest term, or the zero value.
func leaderOf(peers []skiff.MemberStatus) (leader skiff.MemberStatus) {
	for _, p := range peers {
		if p.Role == skiff.StateLeader && p.Stats != nil && (leader.Stats == nil || p.Stats.Term > leader.Stats.Term) {
			leader = p
		}
	}
	return leader
}

// availableVoters returns the number of voters that can take part in a commit, and the number of
// all voters. For the former it prefers the leader's count, because a voter may be reachable from
// the connected node but not from the leader, or vice versa.
func availableVoters(peers []skiff.MemberStatus) (up, all int) {
	for _, p := range peers {
		if !p.Voter {
			continue
		}
		all++
		// Stats is nil if the member did not respond. A waiting member has yet to join or be
		// readmitted. So has an initial member with an empty log, although its role is follower.
		if p.Stats != nil && p.Role != skiff.StateWaiting && p.Stats.LastIndex > 0 && !p.Stalled {
			up++
		}
	}
	if leader := leaderOf(peers).Stats; leader != nil && leader.ReachedVoters > 0 {
		up = min(leader.ReachedVoters, all)
	}
	return up, all
}
