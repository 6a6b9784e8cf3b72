package membership

import (
	"context"
	"slices"
	"time"
)

// A recovery or a restore creates a new cluster, and leaves the old members' directories as they
// are. If a majority of the old voters starts again, it elects a leader and continues the old
// cluster. Both clusters then accept writes, often from clients with the same list of addresses.
//
// No node can tell which side is right. If the old members refused to serve beside a recovered
// node, a mistaken recovery would lock out the good majority. So both sides only report the split.

// splitRecheckInterval is the interval of watchSplitBrain while it finds another cluster, so that
// the report clears soon after an operator has stopped one side.
const splitRecheckInterval = 5 * time.Second

// OtherClusterPeers returns the members and Peers that answered for another cluster when they were
// last asked, sorted. It sends no requests.
func (m *Bootstrapper) OtherClusterPeers() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.otherClusterPeers)
}

// watchSplitBrain keeps OtherClusterPeers up to date. It asks at the start, periodically, and when
// a member of another cluster has connected.
func (m *Bootstrapper) watchSplitBrain(ctx context.Context) {
	for {
		found := m.findOtherClusterPeers(ctx)
		m.mu.Lock()
		m.otherClusterPeers = found
		m.mu.Unlock()
		interval := splitBrainInterval
		if len(found) > 0 {
			interval = splitRecheckInterval
		}
		select {
		case <-time.After(interval):
		case <-m.claimed:
		case <-ctx.Done():
			return
		}
	}
}

// findOtherClusterPeers asks the members and Peers for their cluster ID, and returns those that
// have another one, sorted. Unlike isForeign, it counts the cluster that this one was recovered
// from.
//
// It uses Introduce, because HelloAnyCluster can keep an empty peer from bootstrapping.
func (m *Bootstrapper) findOtherClusterPeers(ctx context.Context) (found []string) {
	own := m.config.Cluster.Known()
	if own.IsZero() {
		return nil
	}
	peers := peersToAsk(m.config.Address, m.config.Peers, m.contacts())
	introductions, _ := m.introduce(ctx, peers) // an unreachable peer is not known to be in another cluster
	for peer, intro := range introductions {
		if !intro.Cluster.IsZero() && intro.Cluster != own {
			found = append(found, peer)
		}
	}
	slices.Sort(found)
	return found
}
