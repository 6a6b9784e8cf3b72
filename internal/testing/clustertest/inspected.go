package clustertest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Node is a skiff.Node that exposes its internal components to a test.
type Node struct {
	*skiff.Node
	testhook.Parts
	Options skiff.Options // as passed to StartNode
}

// StartNode starts a node, and stops it at the end of the test. ctx may carry the node's disk, its
// clock, and wrappers for its request handlers (see [WithClientHandler]).
func StartNode(t testing.TB, ctx context.Context, addr string, o skiff.Options) *Node {
	t.Helper()
	n, err := skiff.New(addr, o)
	require.NoError(t, err)

	hook := new(testhook.Test)
	if given := testhook.From(ctx); given != nil {
		hook.Change = given.Change
	}
	require.NoError(t, n.Start(testhook.With(ctx, hook)))

	t.Cleanup(func() {
		if err := n.Stop(context.Background()); err != nil {
			t.Errorf("stop: %v", err)
		}
	})
	return &Node{n, hook.Parts, o}
}

// WithClientHandler returns a context for [StartNode] that wraps the handler for client requests.
func WithClientHandler(ctx context.Context, change func(serve wire.Handler) wire.Handler) context.Context {
	return testhook.With(ctx, &testhook.Test{Change: func(s *rpc.Services) {
		accept := s.Client
		s.Client = func(g rpc.ClientInfo) (wire.Config, rpc.Session) {
			config, session := accept(g)
			config.Handler = change(config.Handler)
			return config, session
		}
	}})
}

// WithNodeHandler returns a context for [StartNode] that wraps the handler for requests from other
// nodes.
func WithNodeHandler(ctx context.Context, change func(serve wire.Handler) wire.Handler) context.Context {
	return testhook.With(ctx, &testhook.Test{Change: func(s *rpc.Services) { s.Node = change(s.Node) }})
}

// WithStores returns a context that starts a node on disk d, and lets change wrap or replace the
// node's Raft stores.
func WithStores(ctx context.Context, d disk.Disk, change func(*raftlog.Stores)) context.Context {
	return disk.With(ctx, changedDisk{d, change})
}

type changedDisk struct {
	disk.Disk
	change func(*raftlog.Stores)
}

func (d changedDisk) Open(address, logStore string) (disk.Volume, error) {
	v, err := d.Disk.Open(address, logStore)
	return changedVolume{v, d.change}, err
}

type changedVolume struct {
	disk.Volume
	change func(*raftlog.Stores)
}

func (v changedVolume) Raft() (*raftlog.Stores, error) {
	s, err := v.Volume.Raft()
	if err == nil {
		v.change(s)
	}
	return s, err
}

// Inspected is an in-memory cluster whose nodes expose their internals. Its nodes are never
// restarted.
type Inspected struct {
	T     testing.TB
	Ctx   context.Context // expires when the test takes too long
	Net   *memnet.Network
	Addrs []string
	Nodes []*Node

	EndHeartbeats func() // set by StartWithFixedLeader; stops the extra heartbeats
}

// Start holds the context and options with which a node of an [Inspected] starts. A test may change
// both.
type Start struct {
	context.Context
	skiff.Options
}

// Stores returns a change function for [Inspect] and its variants that modifies each node's Raft
// stores.
func Stores(change func(i int, s *raftlog.Stores)) func(int, *Start) {
	return func(i int, s *Start) {
		s.Context = WithStores(s.Context, disk.Memory{}, func(stores *raftlog.Stores) { change(i, stores) })
	}
}

// OnlyFirst returns a change function for [Inspect] and its variants that applies only to node 0.
func OnlyFirst(change func(*Start)) func(int, *Start) {
	return func(i int, s *Start) {
		if i == 0 {
			change(s)
		}
	}
}

// Inspect starts size nodes, and does not wait for a leader. change, if not nil, may modify each
// node's context and options.
func Inspect(t testing.TB, size int, change func(i int, s *Start)) *Inspected {
	t.Helper()
	c := &Inspected{T: t, Ctx: Context(t), Net: memnet.New()}
	for i := range size {
		c.Addrs = append(c.Addrs, fmt.Sprintf("/ip4/10.0.0.%d/tcp/9490", i+1))
	}

	for i, addr := range c.Addrs {
		s := &Start{context.Background(), skiff.Options{
			InMemory:         true,
			Peers:            slices.Delete(slices.Clone(c.Addrs), i, i+1),
			Transport:        c.Net.Host(addr),
			HeartbeatTimeout: 150 * time.Millisecond,
		}}
		if change != nil {
			change(i, s)
		}
		c.Nodes = append(c.Nodes, StartNode(t, s.Context, addr, s.Options))
	}
	return c
}

// Put writes the key "k" through a node.
func (c *Inspected) Put(node int, value string) {
	c.T.Helper()
	require.NoError(c.T, c.Nodes[node].DB().WithContext(c.Ctx).Put([]byte("k"), []byte(value), nil))
}

// StartWithManualElections starts nodes whose election timeouts are too long to fire during a test,
// and makes node 0 the leader. The leader changes only when the test calls Elect.
func StartWithManualElections(t testing.TB, size int, change func(i int, s *Start)) *Inspected {
	t.Helper()
	c := StartWithoutLeader(t, size, change)
	c.Elect(0)
	for _, n := range c.Nodes {
		require.NoError(t, n.WaitReady(c.Ctx))
		require.NoError(t, n.ReadConsensus(c.Ctx)) // the node has now applied the cluster ID
	}
	return c
}

// StartWithoutLeader is like [StartWithManualElections], but returns before the first election.
func StartWithoutLeader(t testing.TB, size int, change func(i int, s *Start)) *Inspected {
	t.Helper()
	c := Inspect(t, size, func(i int, s *Start) {
		s.Timing = skiff.Timing{HeartbeatTimeout: time.Minute, RPCTimeout: time.Minute}
		if change != nil {
			change(i, s)
		}
	})

	for _, n := range c.Nodes {
		Until(t, "the cluster is formed", func() bool { return len(n.Raft.Servers()) == size })
	}
	return c
}

// Elect makes node i the leader, as if another node had transferred its leadership. Like a transfer,
// it repeats the request to campaign, which raft drops if a heartbeat arrives at the same time.
func (c *Inspected) Elect(i int) {
	c.T.Helper()
	n := c.Nodes[i]
	term := n.Raft.CurrentTerm()
	require.NoError(c.T, n.Raft.Transport.Campaign(c.Ctx, term))
	Until(c.T, n.Address()+" leads", func() bool {
		if n.Raft.State() == raft.Follower {
			_ = n.Raft.Transport.Campaign(c.Ctx, term) // refused once the term has changed
		}
		return n.Leader() == n.Address()
	})
	require.NoError(c.T, n.WaitReady(c.Ctx))
}

// Wait waits until it can receive from event, and fails the test if c.Ctx expires first.
func (c *Inspected) Wait(what string, event <-chan struct{}) {
	c.T.Helper()
	select {
	case <-event:
	case <-c.Ctx.Done():
		c.T.Fatalf("%v, before %s", context.Cause(c.Ctx), what)
	}
}

// Header returns the header of a raft message from a node.
func (c *Inspected) Header(from int) raft.RPCHeader {
	addr := []byte(c.Addrs[from])
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: addr, Addr: addr}
}

// StartWithFixedLeader starts three nodes and makes node 0 the leader. A goroutine sends extra
// heartbeats from node 0 every 20 ms, so node 0 may have much longer timeouts than its followers.
// Node 0 has served a lease read, so it has a lease, and its followers wait for their timeout.
func StartWithFixedLeader(t testing.TB, change func(i int, s *Start)) *Inspected {
	t.Helper()
	c := Inspect(t, 3, change)
	c.Ctx = t.Context() // some tests take hours of simulated time
	c.sendHeartbeats()

	for c.Nodes[0].Raft.State() != raft.Leader {
		for _, n := range c.Nodes {
			require.NoError(t, n.WaitReady(c.Ctx))
		}
		for _, n := range c.Nodes[1:] {
			if n.Raft.State() == raft.Leader {
				_ = n.TransferLeadership(c.Ctx, c.Addrs[0]) // tried again if it fails
			}
		}
		time.Sleep(time.Second)
	}

	require.NoError(t, c.Nodes[0].WaitReady(c.Ctx))
	c.Put(0, "before")
	WantValue(t, c.Nodes[0].DB().WithConsistency(skiff.LeaseReads), "k", "before")
	return c
}

func (c *Inspected) sendHeartbeats() {
	ctx, cancel := context.WithCancel(context.Background())
	var sender sync.WaitGroup
	sender.Go(func() {
		for n := c.Nodes[0]; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if n.Raft.State() == raft.Leader {
				n.Raft.Transport.Probe(n.Raft.OtherVoters(), n.Raft.CurrentTerm())
			}
		}
	})

	c.EndHeartbeats = func() { cancel(); sender.Wait() }
	c.T.Cleanup(c.EndHeartbeats)
}

// SingleNodeAddr is the address of the node that [StartSingleNode] starts.
const SingleNodeAddr = "/ip4/10.0.0.1/tcp/9490"

// StartSingleNode starts a single-node cluster, and waits until it is ready. change, if not nil,
// sets its options.
func StartSingleNode(t testing.TB, ctx context.Context, change func(*skiff.Options)) (*Node, *memnet.Network) {
	t.Helper()
	network := memnet.New()
	o := skiff.Options{InMemory: true, Transport: network.Host(SingleNodeAddr)}
	if change != nil {
		change(&o)
	}

	n := StartNode(t, ctx, SingleNodeAddr, o)
	require.NoError(t, n.WaitReady(ctx))
	return n, network
}

// RequestPreVote sends a pre-vote request with an old term. Such a request can arrive at any time.
func RequestPreVote(from, of *Node) error {
	id := of.Address()
	return from.Raft.Transport.RequestPreVote(raft.ServerID(id), raft.ServerAddress(id), &raft.RequestPreVoteRequest{
		Term:            1,
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(from.Address()),
		Addr:            []byte(from.Address()),
	}, &raft.RequestPreVoteResponse{})
}
