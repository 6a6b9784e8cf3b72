package membership

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// By default, a majority of the initial members is enough to bootstrap a cluster. That is unsafe if
// a majority of an existing cluster loses its disks while the other members are down: the wiped
// nodes would bootstrap a new, empty cluster. With Config.Expect, bootstrap takes two phases
// instead, which members of an existing cluster cannot repeat:
//  1. Agree. Once all initial members have reported the same member list and no data, each of them
//     stores the list in its data directory. A node never agrees to a second list.
//  2. Bootstrap. Once all have stored the list, they bootstrap the cluster. A node that has
//     bootstrapped is proof that all agreed, so the rest may bootstrap even if some nodes are down
//     by then.
//
// Each cluster of N initial members therefore needs N nodes without data.

// agreementConflict returns the error for two nodes that agreed to different member lists, so that
// neither cluster can be bootstrapped.
func agreementConflict(self, other Hello) error {
	return fmt.Errorf("%w: %s has agreed to bootstrap a cluster of %s, and %s a cluster of %s; neither can be bootstrapped: move away the data directories of these nodes, which have no data, and start them again",
		errs.ErrPeersDisagree, address.Short(self.Address), shortList(self.Initial), address.Short(other.Address), shortList(other.Initial))
}

// shortList formats addresses for a message.
func shortList(addresses []string) string {
	all := make([]string, len(addresses))
	for i, a := range addresses {
		all[i] = address.Short(a)
	}
	return strings.Join(all, ", ")
}

// loadInitialMembers sets the initial members: the list that the node has agreed to, if any, or
// else the configured list. empty means that the node has neither a log nor a state.
func (m *Bootstrapper) loadInitialMembers(id datadir.Identity, empty bool) error {
	list := m.config.initialMembers()
	if m.discoversInitialMembers() {
		list = []string{}
	}
	if agreed := strings.Split(id.Founders, "\n"); !m.joining.Load() && id.Founders != "" {
		if empty && !slices.Contains(agreed, m.config.Address) {
			return fmt.Errorf("%w: this node has agreed to bootstrap a cluster of %s, at its former address; start it there, or move away its directory, which has no data", errs.ErrPeersDisagree, shortList(agreed))
		}
		if empty && len(list) > 0 && !slices.Equal(list, agreed) {
			return fmt.Errorf("%w: this node has agreed to bootstrap a cluster of %s, and Peers (--peer) names %s; give it the former list, or move away its directory, which has no data",
				errs.ErrPeersDisagree, shortList(agreed), shortList(list))
		}
		list = agreed
		m.agreed.Store(true)
	}
	m.initialList.Store(&list)
	return nil
}

// agree durably stores the list of initial members, after all of them have reported the same list.
func (m *Bootstrapper) agree() error {
	list := m.initialMembers()
	if err := m.config.Directory.Update(func(i *datadir.Identity) { i.Founders = strings.Join(list, "\n") }); err != nil {
		return fmt.Errorf("store the initial members: %w", err)
	}
	m.agreed.Store(true)
	m.config.Logger.Info("agreed to bootstrap a cluster", "members", list)
	return nil
}

// discoversInitialMembers reports whether the node finds the other initial members through
// Config.Discover.
func (m *Bootstrapper) discoversInitialMembers() bool {
	return m.config.Expect > 0 && len(m.config.Peers) == 0 && m.config.Discover != nil
}

// discoveryChoice is the decision of a node that has discovered other nodes.
type discoveryChoice struct {
	joins   bool     // a cluster exists, and the node joins it
	initial []string // the initial members to bootstrap with; nil if the node must wait
}

// chooseInitialMembers decides whether a node joins an existing cluster, bootstraps a cluster with
// the nodes that it discovered, or waits. An error describes a conflict that prevents both joining
// and bootstrapping.
func chooseInitialMembers(self Hello, answers []Hello) (c discoveryChoice, problem error) {
	emptyNodes, agreedElsewhere, clusterExists := []string{self.Address}, false, false
	var conflict error // between other nodes; matters only if no other list is usable
	if self.Agreed {
		c.initial = self.Initial
	}
	for _, a := range answers {
		inCluster := len(a.Members) > 0 || !a.Cluster.IsZero()
		switch {
		case inCluster && a.lists(self.Address) && !a.Established:
			continue // a has bootstrapped the cluster that this node agreed to
		case inCluster && self.Agreed && !overlap(a.Members, self.Initial):
			problem = fmt.Errorf("%w: %s belongs to a cluster of %s, and this node has agreed to bootstrap a cluster of %s; to join the existing cluster, move away this node's directory, which has no data",
				errs.ErrPeersDisagree, address.Short(a.Address), shortList(a.Members), shortList(self.Initial))
		case inCluster:
			c.joins = c.joins || a.Established && a.Leader != ""
			clusterExists = true // a leaderless cluster will soon finish its bootstrap or its election
			continue
		case a.Waiting:
			continue
		case a.Expect != self.Expect:
			problem = expectMismatch(self, a)
		case a.Agreed && !slices.Contains(a.Initial, self.Address):
			agreedElsewhere = true
		case a.Agreed && self.Agreed && slices.Contains(self.Initial, a.Address) && !slices.Equal(a.Initial, self.Initial):
			problem = agreementConflict(self, a)
		case a.Agreed && !self.Agreed:
			if other := findConflictingAgreement(a.Initial, answers); other != nil {
				conflict = agreementConflict(a, *other)
			} else if c.initial == nil || slices.Compare(a.Initial, c.initial) < 0 {
				c.initial = a.Initial
			}
		}
		emptyNodes = append(emptyNodes, a.Address)
	}
	slices.Sort(emptyNodes)
	switch {
	case c.joins:
		return discoveryChoice{joins: true}, nil
	case problem != nil:
		return discoveryChoice{}, problem
	case clusterExists:
		return discoveryChoice{}, nil
	case c.initial != nil:
		return c, nil
	case conflict != nil:
		return discoveryChoice{}, conflict
	case len(emptyNodes) == self.Expect && !agreedElsewhere:
		return discoveryChoice{initial: emptyNodes}, nil
	}
	return discoveryChoice{}, nil // see waitState.forInitialMembers
}

// findConflictingAgreement returns a node in list that has agreed to a different list, or nil.
func findConflictingAgreement(list []string, answers []Hello) *Hello {
	for _, a := range answers {
		if a.Agreed && slices.Contains(list, a.Address) && !slices.Equal(a.Initial, list) {
			return &a
		}
	}
	return nil
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(one string) bool { return slices.Contains(b, one) })
}

// expectMismatch returns the error for two nodes with different values of Expect.
func expectMismatch(self, other Hello) error {
	expects := func(h Hello) string {
		if h.Expect == 0 {
			return address.Short(h.Address) + " has no --expect"
		}
		return fmt.Sprintf("%s has --expect %d", address.Short(h.Address), h.Expect)
	}
	return fmt.Errorf("%w: %s, and %s; give all nodes the same --expect, and start them again", errs.ErrPeersDisagree, expects(self), expects(other))
}

// decideDiscovered is DecideBootstrap for a node that discovers its peers. It first chooses the
// initial members, and then considers only their replies. If c.joins is set, the node must join an
// existing cluster instead.
func decideDiscovered(self Hello, answers []Hello) (c discoveryChoice, next Step, err error) {
	c, err = chooseInitialMembers(self, answers)
	if err != nil || c.initial == nil {
		return c, Wait, err
	}
	self.Initial = c.initial
	next, err = DecideBootstrap(self, slices.DeleteFunc(slices.Clone(answers), func(a Hello) bool {
		return !slices.Contains(c.initial, a.Address) || len(a.Members) == 0 && !slices.Equal(a.Initial, c.initial)
	}))
	return c, next, err
}

// switchToJoining switches a node that could have bootstrapped a cluster to joining an existing
// cluster.
func (m *Bootstrapper) switchToJoining() {
	if m.joining.CompareAndSwap(false, true) {
		close(m.switchedToJoin)
		m.config.Node.Changed()
	}
}
