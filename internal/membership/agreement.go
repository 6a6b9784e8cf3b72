package membership

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// A majority of the initial members must not be enough to bootstrap a cluster. If a majority of an
// existing cluster lost its disks while the other members are down, the wiped nodes would bootstrap
// a new, empty cluster. So a bootstrap takes two phases, which members of an existing cluster
// cannot repeat:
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
	return fmt.Errorf("%w: %s has agreed to bootstrap a cluster of %s, and %s a cluster of %s; "+
		"neither can be bootstrapped: move away the data directories of these nodes, which have no data, and start them again",
		errs.ErrPeersDisagree, address.Short(self.Address), shortList(self.Initial),
		address.Short(other.Address), shortList(other.Initial))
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
		list = []string{} // decideStep fills it from the discovered nodes
	}

	// Founders is the agreed list, one address per line. A joining node ignores it.
	if hasAgreed := id.Founders != ""; hasAgreed && !m.joining.Load() {
		agreed := strings.Split(id.Founders, "\n") // as stored by agree
		if empty && !slices.Contains(agreed, m.config.Address) {
			return fmt.Errorf("%w: this node has agreed to bootstrap a cluster of %s, at its former address; "+
				"start it there, or move away its directory, which has no data",
				errs.ErrPeersDisagree, shortList(agreed))
		}
		if empty && len(list) > 0 && !slices.Equal(list, agreed) {
			return fmt.Errorf("%w: this node has agreed to bootstrap a cluster of %s, and Peers (--peer) names %s; "+
				"give it the former list, or move away its directory, which has no data",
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
	if err := m.config.Directory.Update(func(i *datadir.Identity) {
		i.Founders = strings.Join(list, "\n")
	}); err != nil {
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
// and bootstrapping. self describes this node, and answers holds the replies of the discovered
// nodes. A node that has "agreed" has stored a list of initial members, and never bootstraps with
// another list.
func chooseInitialMembers(self Hello, answers []Hello) (discoveryChoice, error) {
	found := discovered{emptyNodes: []string{self.Address}}
	if self.Agreed {
		found.agreedList = self.Initial
	}

	for _, peer := range answers {
		switch {
		case len(peer.Members) > 0 || !peer.Cluster.IsZero():
			found.addMember(self, peer)
		case !peer.Waiting: // a waiting peer only joins, and never bootstraps
			found.addEmptyNode(self, peer, answers)
		}
	}
	slices.Sort(found.emptyNodes)

	switch {
	case found.canJoin:
		return discoveryChoice{joins: true}, nil
	case found.problem != nil:
		return discoveryChoice{}, found.problem
	case found.clusterExists:
		return discoveryChoice{}, nil // a leaderless cluster will soon finish its bootstrap or its election
	case found.agreedList != nil:
		return discoveryChoice{initial: found.agreedList}, nil
	case found.othersConflict != nil:
		return discoveryChoice{}, found.othersConflict
	case len(found.emptyNodes) == self.Expect && !found.agreedElsewhere:
		return discoveryChoice{initial: found.emptyNodes}, nil
	}
	return discoveryChoice{}, nil // see waitState.forInitialMembers
}

// discovered summarizes the answers of the nodes that a node has discovered.
type discovered struct {
	clusterExists bool // a peer is a member of a cluster that this node could join
	canJoin       bool // that cluster is established, and has a leader

	emptyNodes      []string // the nodes without data that could be initial members, with this one
	agreedList      []string // the initial members that this node has agreed to, or can adopt
	agreedElsewhere bool     // a peer has agreed to a list without this node

	problem        error // between this node and a peer
	othersConflict error // between other nodes; matters only if no other list is usable
}

// addMember adds the answer of a peer that belongs to a cluster.
func (d *discovered) addMember(self, peer Hello) {
	switch {
	case peer.lists(self.Address) && !peer.Established:
		// The peer has bootstrapped the cluster that this node agreed to.
	case self.Agreed && !overlap(peer.Members, self.Initial):
		d.problem = fmt.Errorf("%w: %s belongs to a cluster of %s, and this node has agreed to bootstrap a cluster of %s; "+
			"to join the existing cluster, move away this node's directory, which has no data",
			errs.ErrPeersDisagree, address.Short(peer.Address), shortList(peer.Members), shortList(self.Initial))
	default:
		d.clusterExists = true
		d.canJoin = d.canJoin || peer.Established && peer.Leader != ""
	}
}

// addEmptyNode adds the answer of a peer that could bootstrap a cluster. answers has all answers.
func (d *discovered) addEmptyNode(self, peer Hello, answers []Hello) {
	d.emptyNodes = append(d.emptyNodes, peer.Address)

	switch {
	case peer.Expect != self.Expect:
		d.problem = expectMismatch(self, peer)
	case !peer.Agreed:
	case !slices.Contains(peer.Initial, self.Address):
		d.agreedElsewhere = true
	case !self.Agreed:
		// Adopt the peer's list. Of several lists take the lowest, so that the choice does not
		// depend on the order of the replies.
		if other := findConflictingAgreement(peer.Initial, answers); other != nil {
			d.othersConflict = agreementConflict(peer, *other)
		} else if d.agreedList == nil || slices.Compare(peer.Initial, d.agreedList) < 0 {
			d.agreedList = peer.Initial
		}
	case slices.Contains(self.Initial, peer.Address) && !slices.Equal(peer.Initial, self.Initial):
		d.problem = agreementConflict(self, peer)
	}
}

// findConflictingAgreement returns a node in list that has agreed to a different list, or nil.
func findConflictingAgreement(list []string, answers []Hello) *Hello {
	for _, peer := range answers {
		if peer.Agreed && slices.Contains(list, peer.Address) && !slices.Equal(peer.Initial, list) {
			return &peer
		}
	}
	return nil
}

// overlap reports whether a and b have an element in common.
func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(s string) bool { return slices.Contains(b, s) })
}

// expectMismatch returns the error for two nodes with different values of Expect, the number of
// initial members that must all reply before they bootstrap.
func expectMismatch(self, other Hello) error {
	expects := func(h Hello) string {
		if h.Expect == 0 {
			return address.Short(h.Address) + " has no --expect"
		}
		return fmt.Sprintf("%s has --expect %d", address.Short(h.Address), h.Expect)
	}

	return fmt.Errorf("%w: %s, and %s; give all nodes the same --expect, and start them again",
		errs.ErrPeersDisagree, expects(self), expects(other))
}

// decideDiscovered is DecideBootstrap for a node that discovers its peers. It first chooses the
// initial members, and then considers only their replies. If choice.joins is set, the node must
// join an existing cluster instead.
func decideDiscovered(self Hello, answers []Hello) (choice discoveryChoice, next Step, err error) {
	choice, err = chooseInitialMembers(self, answers)
	if err != nil || choice.initial == nil {
		return choice, Wait, err
	}

	self.Initial = choice.initial
	// Ignore nodes outside the chosen list. Also ignore nodes that have not bootstrapped and report
	// another list, because their discovery may be incomplete.
	relevant := slices.DeleteFunc(slices.Clone(answers), func(peer Hello) bool {
		hasOtherListSoFar := len(peer.Members) == 0 && !slices.Equal(peer.Initial, choice.initial)
		return !slices.Contains(choice.initial, peer.Address) || hasOtherListSoFar
	})
	next, err = DecideBootstrap(self, relevant)
	return choice, next, err
}

// switchToJoining switches a node that could have bootstrapped a cluster to joining an existing
// cluster.
func (m *Bootstrapper) switchToJoining() {
	if m.joining.CompareAndSwap(false, true) {
		close(m.switchedToJoin)
		m.config.Node.Changed()
	}
}
