package membership

import (
	"context"
	"slices"
	"time"
)

// Clients with one list of addresses can end up in two clusters if a member or one of Peers is in
// another cluster. Both sides report that. One side also stops if the other was recovered or
// restored from it; see successor.go.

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
		for _, peer := range found {
			m.SuspectSuccessor(peer)
		}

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
