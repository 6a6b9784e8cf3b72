package fleet_test

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
)

// live returns the pods whose nodes run.
func (w *world) live() map[*pod]*skiff.Node {
	nodes := map[*pod]*skiff.Node{}
	w.locked(func() {
		for _, p := range w.byAddress {
			if p.process != nil && p.process.node != nil && !p.process.dead.Load() {
				nodes[p] = p.process.node
			}
		}
	})
	return nodes
}

func (w *world) describe() string {
	for p, node := range w.live() {
		if s := node.Stats(); !s.Ready {
			return fmt.Sprintf("%s: %.300s", p.address, s.WaitingFor)
		}
	}
	return "all running pods are ready"
}

// leader returns the node that leads, or nil.
func (w *world) leader() *skiff.Node {
	for _, node := range w.live() {
		if node.State() == skiff.StateLeader {
			return node
		}
	}
	return nil
}

// voters returns the pods that vote, according to the leader.
func (w *world) voters() (voters []*pod, members []skiff.Member) {
	if leader := w.leader(); leader != nil {
		members = leader.Stats().Peers
	}
	w.locked(func() {
		for _, m := range members {
			if m.Voter {
				voters = append(voters, w.byAddress[m.Address])
			}
		}
	})
	return voters, members
}

// misfit describes how the membership differs from the pods and the policy, or returns "".
func (w *world) misfit() string {
	voters, members := w.voters()
	var got, want []string
	zones, votingZones := map[string]bool{}, map[string]bool{}
	for _, m := range members {
		got = append(got, m.Address)
	}
	for p := range w.live() {
		want = append(want, p.address)
		if !p.set.options().Nonvoter {
			zones[p.set.region+p.zone()] = true
		}
	}
	for _, p := range voters {
		votingZones[p.set.region+p.zone()] = true
	}
	slices.Sort(got)
	slices.Sort(want)
	switch {
	case !slices.Equal(got, want):
		return fmt.Sprintf("the members are %v, and the pods are %v", got, want)
	case len(voters) != min(w.policy.Voters, len(want)):
		return fmt.Sprintf("%d of %d members vote", len(voters), len(want))
	case len(votingZones) < min(len(zones), len(voters)):
		return fmt.Sprintf("the voters are in %d of %d zones", len(votingZones), len(zones))
	}
	return ""
}

// verify waits until nothing changes any more, and checks the members and the data.
func (w *world) verify() {
	w.run(2*time.Minute, func() bool { return w.isolated == nil })
	if !w.settle() {
		return
	}

	for end := time.Now().Add(3 * time.Minute); w.misfit() != "" && time.Now().Before(end) && !w.down(); {
		w.run(2*time.Second, nil)
	}
	if why := w.misfit(); why != "" {
		w.fail("members", "%s", why)
	}

	var acked []string
	w.locked(func() { acked = slices.Clone(w.acked) })
	for p, node := range w.live() {
		if node.State() == skiff.StateLeader {
			w.verifyStandbys(node)
		}

		stored := map[string]bool{}
		it := node.DB().NewIterator(nil, nil)
		for it.Next() {
			stored[string(it.Key())] = true
		}
		it.Release()
		if err := it.Error(); err != nil {
			w.fail("call", "scan at %s: %v", p.address, err)
		} else if i := slices.IndexFunc(acked, func(k string) bool { return !stored[k] }); i >= 0 {
			w.fail("lost", "%s lacks %s", p.address, acked[i])
		}
	}
}

func (w *world) verifyStandbys(leader *skiff.Node) {
	peers, _ := leader.DB().Cluster().Peers(context.Background())
	voters, _ := w.voters()
	voterHasDisk := slices.ContainsFunc(voters, func(p *pod) bool { return p.volume != nil })

	for _, m := range peers {
		var p *pod
		w.locked(func() { p = w.byAddress[m.Address] })
		passedOver := p.volume == nil && voterHasDisk // Peers does not list it as a standby meanwhile
		if !m.Voter && !m.Standby && !passedOver && !p.set.options().Nonvoter {
			w.fail("standby", "%s has become a read replica, which never votes", m.Address)
		}
	}
}
