package membership_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/rpctest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var threeAddrs = []string{"/ip4/10.0.0.1/tcp/9490", "/ip4/10.0.0.2/tcp/9490", "/ip4/10.0.0.3/tcp/9490"}

// othersThan returns the Peers of one of the three nodes.
func othersThan(addr string) []string {
	return slices.DeleteFunc(slices.Clone(threeAddrs), func(a string) bool { return a == addr })
}

// A power loss may remove the unsynced cluster ID from a node's state store. The node must still
// report that the cluster exists. Otherwise it could bootstrap a new cluster together with a node
// that has lost its disk.
func TestPowerLossAfterJoinKeepsClusterID(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		net, dir := memnet.New(), t.TempDir()
		options := func(i int) skiff.Options {
			return skiff.Options{
				Dir:              filepath.Join(dir, fmt.Sprint(i)),
				Peers:            othersThan(threeAddrs[i]),
				Transport:        net.Host(threeAddrs[i]),
				HeartbeatTimeout: 50 * time.Millisecond,
			}
		}

		var nodes []*clustertest.Node
		for i := range 3 {
			nodes = append(nodes, clustertest.StartNode(t, ctx, threeAddrs[i], options(i)))
		}
		require.NoError(t, nodes[0].WaitReady(ctx))
		require.NoError(t, nodes[0].DB().Put([]byte("k"), []byte("v"), nil))
		require.NoError(t, nodes[0].ReadConsensus(ctx))
		id := nodes[0].Cluster.Known()

		for _, n := range nodes {
			require.NoError(t, n.Stop(testhook.Crash()))
		}
		journals, err := filepath.Glob(filepath.Join(options(0).Dir, "state", "state-*", "*.log"))
		require.NoError(t, err)
		for _, journal := range journals {
			require.NoError(t, os.Truncate(journal, 0))
		}

		o := options(0)
		o.HeartbeatTimeout = time.Hour // there is no election, and nothing is applied
		n := clustertest.StartNode(t, ctx, threeAddrs[0], o)
		if lost, err := n.Machine.Store().ClusterID(); lost != nil || err != nil {
			t.Fatalf("the state has cluster id %x, %v, so nothing is tested", lost, err)
		}

		said := n.Member.Hello()
		if !said.Established || n.Cluster.Known() != id {
			t.Errorf("the node says %+v, and knows of cluster %s; want Established, and cluster %s",
				said, n.Cluster.Known(), id)
		}

		wiped := membership.Hello{Address: threeAddrs[2], Initial: threeAddrs}
		if d, err := membership.DecideBootstrap(wiped, []membership.Hello{said}); d != membership.AskAdmission || err != nil {
			t.Errorf("a node without a log that hears it decides %v, %v; want to join", d, err)
		}
	})
}

// A node without a Raft log polls its peers. Once a peer has reported an existing cluster, the node
// does not bootstrap, even if later replies report no cluster.
func TestEstablishedClusterIsRemembered(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		net := memnet.New()
		self, peer := threeAddrs[0], threeAddrs[1]
		var asked atomic.Int64
		again := make(chan struct{})
		answer := func(_ context.Context, method byte, _ []byte) ([]byte, error) {
			if method != protocol.MethodHello {
				return nil, errors.New("not this time")
			}
			h := membership.Hello{Address: peer, Initial: threeAddrs}
			switch asked.Add(1) {
			case 1:
				h.Members, h.Established = threeAddrs, true
			case 4: // two replies followed that would have allowed a bootstrap
				close(again)
			}
			return msgpack.Marshal(&h)
		}
		clustertest.FakeNode(t, net, peer, answer)

		n := clustertest.StartNode(t, ctx, self, skiff.Options{
			InMemory:         true,
			Peers:            othersThan(self),
			Transport:        net.Host(self),
			HeartbeatTimeout: time.Hour,
			RetryWait:        time.Millisecond,
		})
		wantNoCluster(t, ctx, n, again)
		if !n.Member.Hello().Established {
			t.Error("the node does not report the existing cluster to its peers")
		}
	})
}

// A node with data asks its peers whether they are in another cluster. A peer that was about to
// bootstrap, because the node with data had not replied, takes that request as evidence of an
// existing cluster and does not bootstrap.
func TestNodeDoesNotBootstrapSecondCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		net := memnet.New()
		self, peer, withData := threeAddrs[0], threeAddrs[1], threeAddrs[2]
		asker := rpc.New(rpc.Config{
			Address:   withData,
			Transport: net.Host(withData),
			Timeout:   time.Second,
			Node:      rpctest.InNoCluster,
		}).NewPool(0)
		defer asker.Close()
		var asked atomic.Int64
		started, again := make(chan struct{}), make(chan struct{})
		answer := func(ctx context.Context, method byte, _ []byte) ([]byte, error) {
			if method != protocol.MethodHello {
				return nil, errors.New("not this time")
			}
			switch asked.Add(1) {
			case 1:
				<-started // the node sends requests before it serves any
				if _, err := asker.Call(ctx, self, protocol.MethodHello, []byte(withData)); err != nil {
					t.Error(err)
				}
			case 3:
				close(again)
			}
			return msgpack.Marshal(&membership.Hello{Address: peer, Initial: threeAddrs})
		}
		clustertest.FakeNode(t, net, peer, answer)
		n := clustertest.StartNode(t, ctx, self, skiff.Options{
			InMemory:         true,
			Peers:            othersThan(self),
			Transport:        net.Host(self),
			HeartbeatTimeout: time.Hour,
			RetryWait:        time.Millisecond,
		})
		close(started)
		wantNoCluster(t, ctx, n, again)
	})
}

// wantNoCluster waits until the node has asked its peers again, and checks that it has not
// bootstrapped a cluster.
func wantNoCluster(t *testing.T, ctx context.Context, n *clustertest.Node, again <-chan struct{}) {
	t.Helper()
	select {
	case <-again:
	case <-ctx.Done():
		t.Error("it does not ask again")
	}
	if members := n.Raft.Servers(); len(members) > 0 {
		t.Errorf("the node has bootstrapped a cluster of %v", members)
	}
}
