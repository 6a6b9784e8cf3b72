package membership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// An address must belong to only one cluster. Wrong peer lists, a wrong start order or stale data
// directories can put an address into two clusters (split brain). Both clusters then work, and each
// lacks the other's writes. Four rules guard against that:
//   - A node without data asks only the nodes that it was configured with or has discovered; see
//     peersToAsk. Once admitted, it belongs to that cluster permanently.
//   - A node with data asks its Peers before it takes part in its own cluster; see
//     [Bootstrapper.RefuseSecondCluster]. It refuses to start if they have bootstrapped another
//     cluster.
//   - The only member of a cluster asks again before it serves (see onlymember.go), because nodes
//     that start simultaneously cannot reply to each other any earlier.
//   - A node logs a warning when it is contacted by a member of another cluster that lists its
//     address. It keeps running, because a foreign node must not be able to stop it.
//
// successor.go has the rules for a cluster that was recovered or restored from another.

// checkOneCluster returns an error if the seed nodes (the configured and the discovered nodes)
// report different cluster IDs.
func checkOneCluster(seeds []string, answers []Hello) error {
	var first Hello // the first reply of a seed that has a cluster ID
	for _, peer := range answers {
		switch {
		case peer.Cluster.IsZero() || !slices.Contains(seeds, peer.Address):
		case first.Cluster.IsZero():
			first = peer
		case first.Cluster != peer.Cluster:
			return fmt.Errorf("%w: %s belongs to cluster %s, and %s to cluster %s; list members of only one cluster",
				errs.ErrPeersDisagree, first.Address, first.Cluster, peer.Address, peer.Cluster)
		}
	}
	return nil
}

// splitBrainCheck describes one check for a second cluster, made by a node that has data.
type splitBrainCheck struct {
	peers     []string                  // the nodes to ask
	conflicts func(Hello) bool          // whether the peer's cluster conflicts with this node's, if their IDs differ
	describe  func(peers string) string // the end of the error message, given the conflicting peers
	// override, if not nil, makes the final decision whether a peer is in a second cluster. It gets
	// the peer's reply or the error, and the default decision in inOtherCluster.
	override func(peer string, h Hello, err error, inOtherCluster bool) bool
}

// splitBrainChecks returns the checks that a node makes before it takes part in its cluster.
// members is its Raft configuration. The members themselves are checked in successor.go.
func splitBrainChecks(c Config, members []string) (checks []splitBrainCheck) {
	if isOnly(c.Address, members) {
		// Otherwise the only member would keep running alone, and appear to have joined.
		checks = append(checks, splitBrainCheck{
			peers:     without(c.Join, c.Address),
			conflicts: func(h Hello) bool { return len(h.Members) > 0 },
			describe: func(peers string) string {
				return "whose only member it is, and was told to join " + peers + ", of another cluster. " +
					"To join that, and lose the data here, move this directory away. To keep the data here, start this node without Join (--join)"
			},
		})
	}

	nonMembers := slices.DeleteFunc(slices.Clone(c.Peers), func(p string) bool {
		return p == c.Address || slices.Contains(members, p)
	})
	return append(checks, splitBrainCheck{
		peers:     nonMembers,
		conflicts: func(h Hello) bool { return h.lists(c.Address) },
		describe: func(peers string) string {
			return "and " + peers +
				", which it lists in Peers, have since bootstrapped another cluster that includes this node. " +
				"To keep the data here, stop the others, start this node, " +
				"move the directories of the others away, and start them with Join: --join " +
				shell.Quote(c.Address) + ". " +
				"To keep the other cluster, move this directory away, and start this node again"
		},
	})
}

// isOnly reports whether address is the only element of members.
func isOnly(address string, members []string) bool { return slices.Equal(members, []string{address}) }

// RefuseSecondCluster returns an error if this node has the data of one cluster while another
// cluster claims its address, or while it is the only member and is told to join another cluster.
// Call it before raft starts.
func (m *Bootstrapper) RefuseSecondCluster(ctx context.Context) error {
	if len(without(slices.Concat(m.config.Peers, m.config.Join), m.config.Address)) == 0 {
		return nil // no peers to ask
	}
	if !m.holdsCluster() {
		return nil
	}

	c, err := m.latestConfiguration()
	if err != nil {
		return err
	}
	return m.refuseSecondCluster(ctx, splitBrainChecks(m.config, addresses(c.Servers)))
}

// holdsCluster reports whether the node is an admitted member of a cluster at its current address.
func (m *Bootstrapper) holdsCluster() bool { return m.Admitted() && m.movedFrom() == "" }

// refuseSecondCluster runs the checks, within one RPCTimeout in total. It returns an error for the
// first check that finds a second cluster.
func (m *Bootstrapper) refuseSecondCluster(ctx context.Context, checks []splitBrainCheck) error {
	ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	for _, check := range checks {
		if others := m.peersInOtherCluster(ctx, check); len(others) > 0 {
			return fmt.Errorf("%w: this node has data, of cluster %s, %s",
				errs.ErrPeersDisagree, m.config.Cluster.Known(), check.describe(strings.Join(others, ", ")))
		}
	}
	return nil
}

// watchClusters periodically warns if discovery finds another cluster. On the only member of a
// cluster, it also warns about a second cluster that would have kept the node from serving. A
// network partition may have hidden that cluster earlier.
func (m *Bootstrapper) watchClusters(ctx context.Context) {
	for range syncutil.Every(ctx, splitBrainInterval) {
		m.warnOfForeignNodes(ctx)
		if isOnly(m.config.Address, addresses(m.config.Raft.Servers())) && m.Problem() == nil {
			if err := m.checkOtherClusters(ctx); err != nil {
				m.config.Node.Warn(err, "split brain: two clusters accept writes")
			}
		}
	}
}

// peersInOtherCluster asks the peers of a check concurrently, and returns those that belong to a
// second cluster, sorted.
func (m *Bootstrapper) peersInOtherCluster(ctx context.Context, check splitBrainCheck) (others []string) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, peer := range check.peers {
		wg.Go(func() {
			if m.isInOtherCluster(ctx, check, peer) {
				mu.Lock()
				defer mu.Unlock()
				others = append(others, peer)
			}
		})
	}
	wg.Wait()
	slices.Sort(others)
	return others
}

// isInOtherCluster asks one peer of a split-brain check for its self-description, and reports
// whether the peer belongs to a second cluster that conflicts with this node's.
func (m *Bootstrapper) isInOtherCluster(ctx context.Context, check splitBrainCheck, peer string) bool {
	// Ask again while the reply is inconclusive. A cluster without an ID may still turn out to be
	// this node's cluster, and an override needs the peer's member list. A peer that has not
	// bootstrapped yet will not do so after this request; see ServeHello.
	inconclusive := func(h Hello) bool {
		needsClusterID := check.conflicts(h) && h.Cluster.IsZero()
		needsMembers := check.override != nil && h.isStarting()
		return needsClusterID || needsMembers
	}

	h, err := m.config.Network.HelloAnyCluster(ctx, peer)
	for try := 0; err == nil && inconclusive(h); try++ {
		if err = m.config.Pause(ctx, try, nil); err == nil {
			h, err = m.config.Network.HelloAnyCluster(ctx, peer)
		}
	}

	inOtherCluster := err == nil && check.conflicts(h) && !m.yieldsToThisCluster(h) &&
		isForeign(h.Cluster, m.config.Cluster.Known(), m.config.Directory.Identity().RecoveredFrom)
	if check.override != nil {
		return check.override(peer, h, err, inOtherCluster)
	}
	return inOtherCluster
}

// isForeign reports whether other is neither the node's own cluster nor a cluster that the node's
// data was recovered from. recoveredFrom lists the IDs of those earlier clusters, separated by
// spaces.
func isForeign(other, own wire.ClusterID, recoveredFrom string) bool {
	return other != own && !strings.Contains(recoveredFrom, other.String())
}

// splitBrainInterval is the interval of watchClusters and watchSplitBrain, and the minimum time
// between warnings that another cluster lists this node's address.
const splitBrainInterval = time.Minute

// recordClaim is called when a peer treats this node as a member of the cluster other, whose ID may
// still be zero. It remembers the peer, so that refuseClaimed can keep a restored node from
// serving, and logs a rate-limited warning. A member of this node's own cluster that sends no ID
// has merely not received the ID yet, and is passed to watchPeersWithoutID instead.
func (m *Bootstrapper) recordClaim(peer string, other wire.ClusterID) {
	if other.IsZero() && slices.Contains(addresses(m.config.Raft.Servers()), peer) {
		select {
		case m.peersWithoutID <- peer:
		default: // a check is already queued; this peer will connect again
		}
		return
	}

	m.mu.Lock()
	m.claimer = peer
	warningDue := m.claimWarnedAt.IsZero() || time.Since(m.claimWarnedAt) >= splitBrainInterval
	if warningDue {
		m.claimWarnedAt = time.Now()
	}
	m.mu.Unlock()

	if warningDue {
		syncutil.Signal(m.claimed)
		m.config.Node.Warn(m.claimError(peer, other), "two clusters have this address")
	}
}

// claimError describes a peer that treats this node as a member of the cluster other. The usual
// cause comes first: a machine that was lost before a recovery has booted with its old directory.
func (m *Bootstrapper) claimError(peer string, other wire.ClusterID) error {
	otherName := "which has no ID yet"
	if !other.IsZero() {
		otherName = other.String()
	}

	self := m.config.Address
	err := fmt.Errorf("%w: %s is in another cluster, %s, and treats this node as a member, but the data here is of cluster %s. "+
		"If this cluster was recovered or restored, stop the old node, %s, move its directory away and start it with Join (--join %s). "+
		"A read replica also needs Nonvoter (--nonvoter). "+
		"To keep the data there, and lose what is here only, move this node's directory away and start it with Join (--join %s)",
		errs.ErrPeersDisagree, peer, otherName, m.config.Cluster.Known(), peer,
		shell.Quote(self), shell.Quote(peer))

	// An ancestor may have yielded to this node, and then has no leader that could remove it.
	keepBoth := "To keep both clusters"
	if slices.Contains(m.servedAncestors(), other.String()) {
		keepBoth = "If the voters there have stopped serving, keeping their data first takes 'skiff recover', " +
			"as their error says. If they still serve, and you want both clusters"
	}
	err = fmt.Errorf("%w. %s, remove this node there (skiff leave %s --node %s)",
		err, keepBoth, shell.Quote(self), shell.Quote(peer))

	if m.config.Raft.Leader() == "" && m.RollbackDetector.hasOtherVoters() {
		err = fmt.Errorf("%w. If this node's cluster has lost its quorum for good, %s", err, recoverAsSingleHint(self))
	}
	return err
}
