package membership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// After 'skiff recover' on several data directories, each node is the only member of its own
// cluster. To prevent split brain, at most one of these nodes may accept writes, and a node that
// has accepted writes keeps that role:
//   - The only member of a cluster asks its Peers before it serves. While any peer is in another
//     cluster, the node does not serve, and keeps asking. If several such nodes start together,
//     none of them serves.
//   - If the peer already accepts writes, the node durably records that it yields to the peer. From
//     then on the node does not serve even while the peer is down, and even after a restart. The
//     peer ignores nodes that yield to it, so it can restart.
//   - The node stops yielding when the peer replies that it no longer has a cluster of its own, or
//     when the node is started without the peer in Peers. An operator does the latter if the peer
//     is permanently lost.

// MayServeAlone returns an error if this node is the only member of its cluster, and must not serve
// because a second cluster exists. The leader calls it before it serves. [Bootstrapper.Problem]
// reports the same error.
func (m *Bootstrapper) MayServeAlone(ctx context.Context) error {
	if !isOnly(m.config.Address, addresses(m.config.Raft.Servers())) {
		return nil
	}
	err := m.refuseClaimed(ctx)
	if err == nil {
		err = m.checkOtherClusters(ctx)
	}
	if err == nil {
		err = m.config.Directory.Update(func(i *datadir.Identity) {
			i.YieldsTo = ""   // no other cluster keeps this node from serving
			i.Untried = false // the node serves now, so refuseClaimed no longer applies
		})
	}

	m.serves.Store(err == nil)
	m.resetProblem(err)
	return err
}

// claimWait returns how long a node whose directory is empty, or was just restored or recovered,
// waits to be contacted by a cluster that still lists its address. A leader contacts even a
// long-unreachable member at least once per HeartbeatTimeout, unless an earlier RPC is still pending.
func (m *Bootstrapper) claimWait() time.Duration {
	return max(3*time.Second, m.config.HeartbeatTimeout+m.config.RPCTimeout)
}

// refuseClaimed returns an error if the directory was just created by 'skiff restore' or 'skiff
// recover', and a cluster with a leader lists this address as a member. In that case the operator
// has reused the address by mistake, or the quorum was never lost. Once the node has served, it
// skips this check, because a foreign cluster must not be able to stop it.
//
// The refusal lasts until that cluster removes the address, or this node restarts. Otherwise a
// restore drill would serve during the cluster's next outage, and supersede it; see successor.go.
func (m *Bootstrapper) refuseClaimed(ctx context.Context) error {
	// A restore, a recovery, a relocation after either, and stopWhenListed set Untried. It is cleared
	// when the node next serves.
	if !m.config.Directory.Identity().Untried {
		return nil // not restored or recovered, or the node has served since
	}

	if m.claimWaitStart.IsZero() {
		m.claimWaitStart = time.Now()
	}

	for try := 0; ; try++ {
		m.mu.Lock()
		peer := m.claimer // the latest foreign node that treated this node as a member
		m.mu.Unlock()
		if h, claimed := m.claimOf(ctx, peer); claimed {
			m.claimWaitStart = time.Now() // restart the wait: the claim may lapse only for an election
			if m.neverGrew() {
				return m.secondClusterError(peer)
			}
			m.refusedBy = &h
			return m.refusalError(peer)
		}

		if time.Since(m.claimWaitStart) >= m.claimWait() {
			return m.upholdRefusal(ctx)
		}
		if err := m.config.Pause(ctx, try, nil); err != nil {
			return err
		}
	}
}

// upholdRefusal returns an error if a cluster has refused this node since its start, and is not
// known to have removed the address. That cluster may only be restarting, or partitioned.
func (m *Bootstrapper) upholdRefusal(ctx context.Context) error {
	if m.refusedBy == nil {
		return nil
	}
	if m.isUnlistedBy(ctx, *m.refusedBy) {
		m.refusedBy = nil
		return nil
	}

	m.claimWaitStart = time.Now() // ask the voters only once per claimWait
	return m.refusalError(m.refusedBy.Address)
}

// isUnlistedBy reports whether the cluster of the member that sent claim no longer lists this node.
// That member may be gone, so it asks all voters for their leader. Only the leader's reply counts:
// a follower that is catching up may never have heard of this address.
func (m *Bootstrapper) isUnlistedBy(ctx context.Context, claim Hello) bool {
	var leaders []string
	for _, h := range m.askAnyCluster(ctx, peersToAsk(m.config.Address, claim.Voters, []string{claim.Address})) {
		if h.Leader != "" {
			leaders = append(leaders, h.Leader)
		}
	}

	answers := m.askAnyCluster(ctx, peersToAsk(m.config.Address, leaders, nil))
	return slices.ContainsFunc(answers, func(h Hello) bool {
		return h.Cluster == claim.Cluster && h.Leader == h.Address && !h.lists(m.config.Address)
	})
}

// refusalError describes the refusal of a restored or recovered node by the cluster of peer.
func (m *Bootstrapper) refusalError(peer string) error {
	self := shell.Quote(m.config.Address)
	return fmt.Errorf("%w: the data here was just restored or recovered, "+
		"and %s lists this address as a member of its cluster, which has had a leader since this node started. "+
		"To use the data here, remove the address there (skiff leave %s --node %s), or move the data to another one: "+
		"stop this node, change its address (skiff relocate DIR %s=OTHER), and start it at OTHER. "+
		"Only if this node is to replace that cluster, stop all nodes there, and restart this node",
		errs.ErrPeersDisagree, peer, self, shell.Quote(peer), self)
}

// claimOf asks peer, a node of another cluster or "", whether it lists this node as a member. That
// cluster must have a leader, because a recovery replaces one that has none. If this node's cluster
// has never grown, it is enough that the other one has had a leader.
func (m *Bootstrapper) claimOf(ctx context.Context, peer string) (h Hello, claimed bool) {
	if peer == "" {
		return Hello{}, false
	}

	ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	h, err := m.config.Network.HelloAnyCluster(ctx, peer)
	counts := h.Leader != "" || h.Established && m.neverGrew()
	return h, err == nil && counts && h.lists(m.config.Address)
}

// checkOtherClusters returns an error if a second cluster must keep this node, the only member of
// its cluster, from serving. It asks the nodes in Peers and Join, and the discovered nodes.
func (m *Bootstrapper) checkOtherClusters(ctx context.Context) error {
	peers := without(slices.Concat(m.config.Peers, m.discover(ctx)), m.config.Address)
	if !m.holdsCluster() {
		return nil
	}

	checks := splitBrainChecks(m.config, addresses(m.config.Raft.Servers()))
	return m.refuseSecondCluster(ctx, append(checks, m.onlyMemberCheck(peers)))
}

// onlyMemberCheck returns the additional split-brain check that the only member of a cluster makes
// before it serves. It looks for peers that are in a cluster of their own.
func (m *Bootstrapper) onlyMemberCheck(peers []string) splitBrainCheck {
	self := m.config.Address
	return splitBrainCheck{
		peers:    peers,
		override: m.mustYieldTo,
		conflicts: func(h Hello) bool {
			// A peer's cluster with several members also conflicts, but only if this node's data
			// was recovered, or both have replaced the same cluster. Otherwise this node's cluster
			// has merely shrunk.
			peerIsAlone := isOnly(h.Address, h.Members)
			isRival := m.config.Directory.Identity().RecoveredFrom != "" || m.sharesAncestor(h)
			return peerIsAlone || len(h.Members) > 0 && isRival
		},
		describe: func(peers string) string {
			return "whose only member it is, and each of " + peers +
				", which it lists in Peers or has discovered, is in another cluster, " +
				"as after 'skiff recover' on several directories, or was when it last answered. " +
				"Keep one of them; 'skiff check' shows which has the most recent log. " +
				"To keep the data here, stop the others, move their directories away, and start them with Join: --join " +
				shell.Quote(self) + ". " +
				"To keep another node's data, move this directory away, and start this node with Join. " +
				"If the others are permanently lost, or separate clusters on purpose, start this node without Peers (--peer) and discovery"
		},
	}
}

// mustYieldTo reports whether peer keeps this node, the only member of its cluster, from serving.
// It is the override of onlyMemberCheck: h and err are the peer's reply, and inOtherCluster means
// that the reply came from a second cluster.
//
// YieldsTo, in the data directory, lists the peers whose second cluster has accepted writes. An
// unreachable peer counts only if it is listed there. Unless this node already serves, mustYieldTo
// keeps that list up to date.
func (m *Bootstrapper) mustYieldTo(peer string, h Hello, err error, inOtherCluster bool) bool {
	listed := slices.Contains(strings.Fields(m.config.Directory.Identity().YieldsTo), peer)
	if err != nil {
		return listed
	}

	peerYieldsToSelf := slices.Contains(strings.Fields(h.YieldsTo), m.config.Address)
	conflict := inOtherCluster && !peerYieldsToSelf
	takesWrites := h.Serves || len(h.Members) > 1 && h.Leader != ""
	mustBeListed := conflict && (listed || takesWrites)

	if !m.serves.Load() && listed != mustBeListed {
		m.recordYield(peer, mustBeListed)
	}
	return conflict
}

// recordYield durably adds peer to YieldsTo if yields is true, and otherwise removes it. YieldsTo
// lists the nodes of other clusters in whose favor this node refuses writes.
func (m *Bootstrapper) recordYield(peer string, yields bool) {
	err := m.config.Directory.Update(func(i *datadir.Identity) {
		peers := without(strings.Fields(i.YieldsTo), peer)
		if yields {
			peers = append(peers, peer)
		}
		i.YieldsTo = strings.Join(peers, " ")
	})
	if err != nil {
		m.config.Node.Warn(err, "cannot record that another cluster accepts writes", "peer", peer)
	}
}

// warnAlone warns at startup if the node is the only member of its cluster, although Peers lists
// other nodes.
func (m *Bootstrapper) warnAlone() {
	if others := len(m.config.initialMembers()) - 1; others > 0 &&
		isOnly(m.config.Address, addresses(m.config.Raft.Servers())) {
		m.config.Node.Warn(
			fmt.Errorf("the list of Peers (--peer) has %d other nodes, but it is used only to bootstrap a cluster: "+
				"add the others with 'skiff join', see docs/membership.md, "+
				"or remove them from the list", others),
			"this node is the only member of its cluster")
	}
}
