package membership

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// bootstrapLost returns an error if so many initial members lost their disks, after all had stored
// the member list but before the cluster had its first leader, that the rest has no quorum. It
// needs replies from all initial members, because an unreachable member may have data. See agreement.go.
func bootstrapLost(self Hello, answers []Hello) error {
	anyBootstrapped := false
	var lost []string // initial members that no longer have the agreed member list on disk
	all := append([]Hello{self}, answers...)
	for _, h := range all {
		anyBootstrapped = anyBootstrapped || len(h.Members) > 0
		if h.Established || !h.Cluster.IsZero() {
			return nil
		}
		if !h.Agreed && slices.Contains(self.Initial, h.Address) {
			lost = append(lost, address.Short(h.Address))
		}
	}

	replyMissing := slices.ContainsFunc(self.Initial, func(a string) bool {
		return !slices.ContainsFunc(all, func(h Hello) bool { return h.Address == a })
	})
	tolerated := (len(self.Initial) - 1) / 2 // losses that leave a majority
	if self.Expect == 0 || !anyBootstrapped || replyMissing || len(lost) <= tolerated {
		return nil
	}

	return fmt.Errorf("%s have lost their disks while the cluster was bootstrapped, and there is no data yet: "+
		"move away the data directories of all initial members, and start them again", strings.Join(lost, ", "))
}

// quorumLost returns an error if so many voters have lost data that the remaining voters cannot
// elect a leader to readmit them. This loss of quorum is permanent, and an operator must decide
// which data to keep. quorumLost considers only this node and the peers that have replied.
//
// It returns nil before the first election, when there is no data to lose, and while any node knows
// a leader.
func quorumLost(self Hello, answers []Hello) error {
	voters := self.Voters // empty if this node has lost its data; a peer's list is then used
	var lost []string
	for _, h := range append([]Hello{self}, answers...) {
		if h.Leader != "" {
			return nil
		}
		if len(voters) == 0 && slices.Contains(h.Voters, self.Address) {
			voters = h.Voters
		}
		if h.Start.Number == 0 { // not admitted: its disk was lost or rolled back
			lost = append(lost, h.Address)
		}
	}

	lost = slices.DeleteFunc(lost, func(a string) bool { return !slices.Contains(voters, a) })
	tolerated := (len(voters) - 1) / 2
	if !self.Established || len(lost) <= tolerated {
		return nil
	}

	slices.Sort(lost)
	return fmt.Errorf("%d of %d voters (%s) have an empty data directory or were rolled back, so the cluster has lost its quorum: "+
		"if the latest data of one of them still exists, for example on an unmounted disk, start that node with it; otherwise stop all nodes, "+
		"run 'skiff recover' on the data directory with the most recent log (see 'skiff check'), "+
		"start that node, move the others' directories away, and let them join it (--join)",
		len(lost), len(voters), strings.Join(lost, ", "))
}
