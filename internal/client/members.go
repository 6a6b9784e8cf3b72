package client

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// FollowEvery is the longest interval between a client's requests for the member list. Each client
// picks a random interval from half of it upwards, so that clients that start together do not ask
// together.
const FollowEvery = 30 * time.Second

// bootstrapInterval is the interval between requests for the member list while a bootstrapping
// cluster has no ID yet. Without the ID, the client would not notice if another cluster replaced
// it.
const bootstrapInterval = time.Second

// followMembers refreshes the member list while the client is in use. It also fails over from an
// unresponsive node, because the callers' deadlines may be too short to detect one.
func (c *Client) followMembers() {
	var lastUses uint64 // the connection pool's usage count after the last refresh
	interval := FollowEvery/2 + rand.N(FollowEvery/2)
	var lastDiscovery time.Time // time of the last rediscover
	failovers := 0              // failovers since the last successful refresh; sets the backoff
	unanswered := 0             // consecutive failed requests; one per known node starts a discovery
	for {
		wait := interval
		if c.cluster.get().IsZero() {
			wait = bootstrapInterval
		}
		select {
		case <-time.After(wait):
			if c.peers.Uses() == lastUses {
				continue // the client is idle: send nothing, so that its connection can be closed
			}
		case <-c.refresh:
		case <-c.ctx.Done():
			return
		}
		node := c.lastUsedNode()
		view, err := c.askCluster(c.ctx, node)
		unanswered++
		allNodesFailed := unanswered >= c.nodeCount()
		if err == nil {
			unanswered = 0
		} else if c.config.Discover != nil && allNodesFailed && time.Since(lastDiscovery) > time.Second {
			c.rediscover()
			unanswered = 0
			lastDiscovery = time.Now()
		}
		unresponsive := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, wire.ErrConnLost)
		switch {
		case err == nil && c.updateMembers(view):
			failovers = 0
		case err == nil: // a node of another cluster, dialled before the ID was known
			c.peers.HangUp(node)
			c.failOver(node)
		case c.ctx.Err() == nil && unresponsive:
			c.failOver(node) // also triggers a refresh at the next node
			_ = session.RetryPolicy{Wait: c.retry.Wait}.Pause(c.ctx, failovers, nil /* wake */)
			failovers++
		}
		lastUses = c.peers.Uses()
	}
}

// updateMembers updates the known nodes from a node's reply. It keeps the addresses in
// Config.Nodes, the current node and the failover order. If v describes another cluster, it changes
// nothing and returns false.
func (c *Client) updateMembers(v protocol.ClusterView) bool {
	if !c.cluster.accepts(v.ClusterID) {
		return false
	}
	if v.Level >= command.MinLevel {
		c.cluster.hasMinLevel.Store(true)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.pinned && len(v.Members) > 0 { // a pinned client uses only its configured nodes
		wanted := slices.Concat(c.seeds, v.Members)
		nodes := c.nodes[:1:1]                                // the current node stays first
		for _, node := range slices.Concat(c.nodes, wanted) { // the old order, then the new nodes
			if slices.Contains(wanted, node) && !slices.Contains(nodes, node) {
				nodes = append(nodes, node)
			}
		}
		c.nodes = nodes
	}
	if c.leader == "" || c.leader == v.Node { // the leader knows best whether it still leads
		c.setLeader(v.Leader)
	}
	return true
}

// knowsMembers reports whether a node's member list is usable. A new member has no list until its
// first snapshot is installed, and an outdated one until it has applied the entry that added it.
func knowsMembers(v protocol.ClusterView) bool {
	return slices.Contains(v.Members, v.Node)
}

// FindMembers switches to a node with a usable member list, unless the current node has one. It
// reports whether the current node has a usable list afterwards.
func (c *Client) FindMembers(ctx context.Context) bool {
	node := c.Node()
	v, err := c.askCluster(ctx, node)
	return err == nil && knowsMembers(v) || c.switchFrom(ctx, node, v.Leader)
}

// switchFrom replaces the current node, which has no usable member list, with another known
// node or the leader. It reports whether it found a node with a usable list.
func (c *Client) switchFrom(ctx context.Context, current, leader string) (switched bool) {
	c.mu.Lock()
	others := slices.DeleteFunc(slices.Clone(c.nodes), func(a string) bool { return a == current })
	c.mu.Unlock()
	if leader != "" && !c.pinned && !slices.Contains(others, leader) {
		others = append(others, leader)
	}
	var first sync.Once
	rpc.First(ctx, others, func(ctx context.Context, _ int, node string) bool {
		v, err := c.probe(ctx, node)
		if err != nil || !knowsMembers(v) || !c.cluster.accepts(v.ClusterID) {
			return false
		}
		first.Do(func() { c.setCurrentNode(node); switched = c.updateMembers(v) })
		return true
	})
	return switched
}

// setCurrentNode makes node the current node, and the former one the last choice of a failover.
func (c *Client) setCurrentNode(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	others := slices.DeleteFunc(slices.Concat(c.nodes[1:], c.nodes[:1]), func(a string) bool { return a == node })
	c.nodes = append([]string{node}, others...)
}

// Node returns the address of the current node.
func (c *Client) Node() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[0]
}

// lastUsedNode returns the node of the latest request. For a client that only writes, that is the
// leader, so refreshing the member list needs no second connection.
func (c *Client) lastUsedNode() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.lastUsed, c.nodes[0])
}

func (c *Client) setLastUsed(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastUsed = node
}

// failOver stops using a failed node. If that is still the current node, the next known node
// becomes current. So concurrent requests that fail at the same node switch only once.
func (c *Client) failOver(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastUsed == node {
		c.lastUsed = ""
	}
	if c.leader == node {
		c.leader = ""
	}
	if c.nodes[0] == node && len(c.nodes) > 1 {
		c.nodes = append(slices.Clip(c.nodes[1:]), node) // rotate, in a new slice
		syncutil.Signal(c.refresh)
	} else if c.config.Discover != nil {
		syncutil.Signal(c.refresh) // makes followMembers discover other nodes
	}
}

// nodeCount returns the number of known nodes.
func (c *Client) nodeCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.nodes)
}

// hasOtherNodes reports whether the client knows more than one node.
func (c *Client) hasOtherNodes() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.nodes) > 1
}
