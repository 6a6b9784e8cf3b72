package membership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// An address belongs to one cluster. Wrong lists, a wrong order of starts, or old directories can
// give it to two clusters. Each of these works, and lacks what is written to the other. Four rules
// prevent that:
//
//   - A node without data asks only the nodes in its configuration, see peersToAsk. Once it is
//     admitted, it belongs to that cluster permanently.
//   - A node with data asks the nodes in its Peers before it takes part in its own cluster, see
//     [Joining.RefuseSecondCluster]. If they have founded another cluster, it does not start.
//   - The only member of a cluster asks again before it serves, see onlymember.go: nodes that start at
//     the same time cannot answer each other before.
//   - A node logs a warning when a member of another cluster that lists its address connects. It
//     continues to run, since a foreign node must not be able to stop it.

// oneCluster returns an error if the answers of the nodes in given come from several clusters.
func oneCluster(given []string, answers []Hello) error {
	var first Hello
	for _, a := range answers {
		switch {
		case a.Cluster.IsZero() || !slices.Contains(given, a.Address):
		case first.Cluster.IsZero():
			first = a
		case first.Cluster != a.Cluster:
			return fmt.Errorf("%w: %s belongs to cluster %s, and %s to cluster %s; name members of one",
				errs.ErrPeersDisagree, first.Address, first.Cluster, a.Address, a.Cluster)
		}
	}
	return nil
}

// question is what a node with data asks others, to detect that a second cluster has its address.
type question struct {
	peers  []string
	counts func(Hello) bool // whether a peer's cluster is a second one, if it is not this node's
	found  func(peers string) string
	// answered, if set, can correct whether a peer is in a second cluster.
	answered func(peer string, h Hello, err error, second bool) bool
}

// secondClusterQuestions returns what a node asks before it takes part in its cluster, which has
// these members. It does not ask the members: without them the node has no quorum.
func secondClusterQuestions(c Config, members []string) (questions []question) {
	if isOnly(c.Address, members) {
		// The only member would continue alone, and look as if it had joined.
		questions = append(questions, question{
			peers: without(c.Join, c.Address), counts: func(h Hello) bool { return len(h.Members) > 0 },
			found: func(peers string) string {
				return "whose only member it is, and was told to join " + peers + ", of another cluster. " +
					"To join that, and lose the data here, move this directory away. To keep the data here, start this node without Join (--join)"
			},
		})
	}
	strangers := slices.DeleteFunc(slices.Clone(c.Peers), func(p string) bool { return p == c.Address || slices.Contains(members, p) })
	return append(questions, question{
		peers: strangers, counts: func(h Hello) bool { return h.lists(c.Address) },
		found: func(peers string) string {
			return "and " + peers + ", which it lists in Peers, founded another cluster meanwhile that counts on this node. " +
				"To keep the data here, stop the others, start this node, move the directories of the others away, and start them with Join: --join " + c.Address + ". " +
				"To keep the other cluster, move this directory away, and start this node again"
		},
	})
}

// isOnly reports whether a node is the only one of these members.
func isOnly(address string, members []string) bool { return slices.Equal(members, []string{address}) }

// RefuseSecondCluster returns an error if this node has data of one cluster, and another cluster
// has its address. Raft must not have started.
func (m *Joining) RefuseSecondCluster(ctx context.Context) error {
	if len(without(slices.Concat(m.config.Peers, m.config.Join), m.config.Address)) == 0 {
		return nil // there is nobody to ask
	}
	if !m.holdsCluster() {
		return nil
	}
	c, err := m.latestConfiguration()
	if err != nil {
		return err
	}
	return m.refuseSecondCluster(ctx, secondClusterQuestions(m.config, addresses(c.Servers)))
}

// holdsCluster reports whether the node is an admitted member of a cluster at its current address.
func (m *Joining) holdsCluster() bool { return m.Admitted() && m.movedFrom() == "" }

func (m *Joining) refuseSecondCluster(ctx context.Context, questions []question) error {
	ctx, cancel := context.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	for _, q := range questions {
		if others := m.inOtherCluster(ctx, q); len(others) > 0 {
			return fmt.Errorf("%w: this node has data, of cluster %s, %s", errs.ErrPeersDisagree, m.config.Cluster.Known(), q.found(strings.Join(others, ", ")))
		}
	}
	return nil
}

// watchClusters warns if this node is the only member of its cluster, and another cluster appears
// that would have kept it from serving. A broken link may have hidden that one.
func (m *Joining) watchClusters(ctx context.Context) {
	for range syncutil.Every(ctx, claimEvery) {
		m.warnOfStrangers(ctx)
		if isOnly(m.config.Address, addresses(m.config.Raft.Servers())) && m.Problem() == nil {
			if err := m.otherClusters(ctx); err != nil {
				m.config.Node.Warn(err, "there are two clusters, which both take writes")
			}
		}
	}
}

// inOtherCluster returns those of the peers that belong to a second cluster.
func (m *Joining) inOtherCluster(ctx context.Context, q question) (others []string) {
	hello := m.config.Network.HelloToStranger
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, peer := range q.peers {
		wg.Go(func() {
			// A cluster without an ID may still be this node's, so ask again. A peer that has not
			// founded a cluster yet does not do so after the question, see ServeHello.
			h, err := hello(ctx, peer)
			for try := 0; err == nil && (q.counts(h) && h.Cluster.IsZero() || q.answered != nil && h.isStarting()); try++ {
				if err = m.config.Pause(ctx, try, nil); err == nil {
					h, err = hello(ctx, peer)
				}
			}
			second := err == nil && q.counts(h) && isForeign(h.Cluster, m.config.Cluster.Known(), m.config.Directory.Identity().RecoveredFrom)
			if q.answered != nil {
				second = q.answered(peer, h, err, second)
			}
			if second {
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

// isForeign reports whether a cluster is neither a node's own nor one that its own was recovered
// from.
func isForeign(other, own wire.ClusterID, recoveredFrom string) bool {
	return other != own && !strings.Contains(recoveredFrom, other.String())
}

// claimEvery is the interval at which a node warns that another cluster lists its address.
const claimEvery = time.Minute

// claimedBy is called when a node regards this one as a member of another cluster, which may have
// no ID yet. A member of this cluster without an ID only lacks it.
func (m *Joining) claimedBy(peer string, other wire.ClusterID) {
	if other.IsZero() && slices.Contains(addresses(m.config.Raft.Servers()), peer) {
		select {
		case m.nameless <- peer:
		default: // another one is being looked at; this one calls again
		}
		return
	}
	m.mu.Lock()
	m.claimer = peer
	again := m.claimed.IsZero() || time.Since(m.claimed) >= claimEvery
	if again {
		m.claimed = time.Now()
	}
	m.mu.Unlock()
	if !again {
		return
	}
	name := "which has no name yet"
	if !other.IsZero() {
		name = other.String()
	}
	m.config.Node.Warn(fmt.Errorf("%w: %s takes this node for a member of its cluster, %s, but the data here is of cluster %s. "+
		"To keep the data there, and lose what is here only, move this node's directory away and start it with Join (--join %s). "+
		"To keep the data here, remove this node there (skiff leave %s --node %s); if it finds no leader here, %s",
		errs.ErrPeersDisagree, peer, name, m.config.Cluster.Known(), peer, m.config.Address, peer, keepAsSingle(m.config.Address)), "two clusters have this address")
}
