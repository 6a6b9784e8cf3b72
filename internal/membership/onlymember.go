package membership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// After 'skiff recover' on several directories, each node is the only member of a cluster. They must
// not take writes beside each other, and a node that has taken writes remains the cluster:
//
//   - The only member of a cluster asks its Peers before it serves. While one of them is in another
//     cluster, it does not serve, and asks again. If several start together, none serves.
//   - If the other one takes writes already, the node records that it yields to that one. From then on it
//     does not serve while the other one is only away, also after a restart. The other one may restart,
//     and ignores nodes that yield to it.
//   - That ends when the other one answers without a cluster of its own, or when this node is started without
//     it in Peers, as an operator does if the other one is lost for ever.

// MayServeAlone returns an error if this node is the only member of its cluster and must not serve:
// it belongs to a second cluster. The leader calls it before it serves. While it returns an error, so
// does [Joining.Problem].
func (m *Joining) MayServeAlone(ctx context.Context) error {
	if !isOnly(m.config.Address, addresses(m.config.Raft.Servers())) {
		return nil
	}
	err := m.refuseClaimed(ctx)
	if err == nil {
		err = m.otherClusters(ctx)
	}
	if err == nil {
		err = m.config.Directory.Update(func(i *datadir.Identity) { i.YieldsTo, i.Untried = "", false })
	}
	m.serves.Store(err == nil)
	m.report(err, nil)
	return err
}

// claimPatience returns how long a node in a new directory of 'skiff restore' or 'skiff recover' waits for calls of a cluster that counts
// on its address. A leader calls a member that was away for long at least once in a HeartbeatTimeout, unless a call still waits for an
// answer.
func (m *Joining) claimPatience() time.Duration {
	return max(3*time.Second, m.config.HeartbeatTimeout+m.config.RPCTimeout)
}

// refuseClaimed returns an error if the directory is new from 'skiff restore' or 'skiff recover', and a cluster with a leader has this
// address as a member. The operator has then taken the address by mistake, or has not lost the quorum. Once the node has served,
// it goes on beside such a cluster, which must not be able to stop it.
func (m *Joining) refuseClaimed(ctx context.Context) error {
	if !m.config.Directory.Identity().Untried {
		return nil
	}
	if m.unclaimed.IsZero() {
		m.unclaimed = time.Now()
	}
	for try := 0; ; try++ {
		m.mu.Lock()
		peer := m.claimer
		m.mu.Unlock()
		if peer != "" && m.isClaimedBy(ctx, peer) {
			m.unclaimed = time.Now() // again when that ends, which may be an election
			return fmt.Errorf("%w: the data here was just restored or recovered, and %s, which has a leader, lists this address as a member of its cluster, which goes on. "+
				"To use the data here, remove the address there (skiff leave %s --node %s), or move the data to another one: stop this node, run 'skiff relocate DIR %s=OTHER', and start it at OTHER",
				errs.ErrPeersDisagree, peer, m.config.Address, peer, m.config.Address)
		}
		if time.Since(m.unclaimed) >= m.claimPatience() {
			return nil
		}
		if err := m.config.Pause(ctx, try, nil); err != nil {
			return err
		}
	}
}

// isClaimedBy reports whether a node of another cluster has a leader, and lists this node as a member.
func (m *Joining) isClaimedBy(ctx context.Context, peer string) bool {
	ctx, cancel := context.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	h, err := m.config.Network.HelloToStranger(ctx, peer)
	return err == nil && h.Leader != "" && h.lists(m.config.Address)
}

func (m *Joining) otherClusters(ctx context.Context) error {
	peers := without(slices.Concat(m.config.Peers, m.discover(ctx)), m.config.Address)
	if !m.holdsCluster() {
		return nil
	}
	questions := secondClusterQuestions(m.config, addresses(m.config.Raft.Servers()))
	return m.refuseSecondCluster(ctx, append(questions, m.onlyMemberQuestion(peers)))
}

// onlyMemberQuestion is what the only member of a cluster asks its peers before it serves.
func (m *Joining) onlyMemberQuestion(peers []string) question {
	self := m.config.Address
	return question{
		peers: peers, answered: m.yields,
		counts: func(h Hello) bool {
			// A cluster that has grown since is another one too, unless this one has only shrunk.
			return isOnly(h.Address, h.Members) || len(h.Members) > 0 && m.config.Directory.Identity().RecoveredFrom != ""
		},
		found: func(peers string) string {
			return "whose only member it is, and each of " + peers + ", which it lists in Peers or has discovered, is in another cluster, as after 'skiff recover' on several directories, or was when it last answered. " +
				"Keep one of them; 'skiff check' shows whose log goes furthest. " +
				"To keep the data here, stop the others, move their directories away, and start them with Join: --join " + self + ". " +
				"To keep another one's, move this directory away, and start this node with Join. " +
				"If the others are lost for ever, or separate clusters on purpose, start this node without Peers (--peer) and discovery"
		},
	}
}

// yields reports whether this node does not serve because of a peer, which is in a second cluster or
// has not answered. It records the answer.
func (m *Joining) yields(peer string, h Hello, err error, second bool) bool {
	recorded := slices.Contains(strings.Fields(m.config.Directory.Identity().YieldsTo), peer)
	if err != nil {
		return recorded
	}
	second = second && !slices.Contains(strings.Fields(h.YieldsTo), m.config.Address)
	takesWrites := h.Serves || len(h.Members) > 1 && h.Leader != ""
	if m.serves.Load() || recorded == (second && (recorded || takesWrites)) {
		return second
	}
	err = m.config.Directory.Update(func(i *datadir.Identity) {
		to := without(strings.Fields(i.YieldsTo), peer)
		if second {
			to = append(to, peer)
		}
		i.YieldsTo = strings.Join(to, " ")
	})
	if err != nil {
		m.config.Node.Warn(err, "not recorded that another node takes writes", "peer", peer)
	}
	return second
}

// warnAlone warns if a node that starts is the only member of its cluster, and its configuration lists others.
func (m *Joining) warnAlone() {
	if listed := len(m.config.founders()); listed > 1 && isOnly(m.config.Address, addresses(m.config.Raft.Servers())) {
		m.config.Node.Warn(fmt.Errorf("the list of Peers (--peer) has %d nodes, but it counts only when a cluster is founded: add the others with 'skiff join', see docs/membership.md, "+
			"or remove them from the list", listed), "this node is the only member of its cluster")
	}
}
