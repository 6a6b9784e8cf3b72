package cluster

import (
	"fmt"
	"slices"

	"github.com/skiffdb/skiff"
)

// faultTolerance says how many more voters can fail before writes fail, or why writes fail
// already. It returns "" if there are no voters, as on a node that has not joined yet.
func faultTolerance(peers []skiff.MemberStatus) string {
	up, all := availableVoters(peers)
	quorum, count := all/2+1, fmt.Sprintf("voters available: %d of %d", up, all)
	switch spare := up - quorum; {
	case all == 0:
		return ""
	case spare < 0:
		return fmt.Sprintf("warning: no quorum (%s, %d needed)", count, quorum)
	case !slices.ContainsFunc(peers, knowsLeader):
		return fmt.Sprintf("warning: no leader (%s); if that lasts, the logs of the nodes say why", count)
	case readOnly(peers):
		return fmt.Sprintf("warning: the cluster is read-only, because too many disks are full (%s)", count)
	}
	full := fullVoters(peers) // the cluster is read-only if it depends on them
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

// availableVoters counts the voters that can take part in a commit. The leader knows that best: a
// voter may answer the connected node and not the leader, or the reverse.
func availableVoters(peers []skiff.MemberStatus) (up, all int) {
	var leader *skiff.Stats
	for _, p := range peers {
		if p.Role == skiff.StateLeader && p.Stats != nil && (leader == nil || p.Stats.Term > leader.Term) {
			leader = p.Stats
		}
		if !p.Voter {
			continue
		}
		all++
		if p.Stats != nil && p.Role != skiff.StateWaiting {
			up++
		}
	}
	if leader != nil && leader.ReachedVoters > 0 { // 0 from versions that do not count them
		up = min(leader.ReachedVoters, all)
	}
	return up, all
}
