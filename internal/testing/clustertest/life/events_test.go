package life_test

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// startWatched starts a single-node cluster, with a subscription that was opened before the start.
// The test must stop the node.
func startWatched(t *testing.T) (*clustertest.Node, *skiff.Subscription) {
	t.Helper()
	n, err := skiff.New(clustertest.SingleNodeAddr, skiff.Options{
		Dir:              filepath.Join(t.TempDir(), "node"),
		Transport:        memnet.New().Host(clustertest.SingleNodeAddr),
		HeartbeatTimeout: 50 * time.Millisecond,
	})
	require.NoError(t, err)
	s, parts := n.Subscribe(100), new(testhook.Test)
	require.NoError(t, n.Start(testhook.With(t.Context(), parts)))
	return &clustertest.Node{Node: n, Parts: parts.Parts}, s
}

// A failing node emits a Warning with the reason, StateChanged to failed, and NotReady. It emits
// Stopped when it is stopped.
func TestEventsOfFailedNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		n, s := startWatched(t)
		require.NoError(t, n.WaitReady(t.Context()))
		clustertest.NextOf[skiff.Ready](t, s)
		_, err := n.Raft.Propose(t.Context(), raft.Log{Data: []byte{99}})
		require.NoError(t, err) // an entry that cannot be decoded
		<-n.Done()
		require.NoError(t, n.Stop(t.Context()))

		var kinds []skiff.EventKind
		for e := range s.C {
			kinds = append(kinds, e.Kind())
			switch e := e.(type) {
			case skiff.Warning:
				if !errors.Is(e.Err, skiff.ErrFailed) || !strings.Contains(e.Err.Error(), "version 99") {
					t.Errorf("warning: %v, want ErrFailed and why", e.Err)
				}
			case skiff.StateChanged:
				if e.Old != skiff.StateLeader || e.New != skiff.StateFailed {
					t.Errorf("got state change %s→%s, want leader→failed", e.Old, e.New)
				}
			}
		}
		if want := []skiff.EventKind{
			skiff.KindWarning, skiff.KindStateChanged, skiff.KindNotReady, skiff.KindStopped,
		}; !slices.Equal(kinds, want) {
			t.Errorf("got %v, want %v", kinds, want)
		}
	})
}

// A node that is elected again emits Leading again.
func TestLeadingEventInEachTerm(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		n := c.Nodes[0]
		s := n.Subscribe(100, skiff.KindLeading)
		for _, i := range []int{1, 0} {
			require.NoError(t, n.DB().Put([]byte("k"), nil, nil))
			require.NoError(t, c.Nodes[i].ReadConsensus(c.Ctx)) // its log is recent enough to be elected
			c.Elect(i)
		}
		if e := clustertest.NextOf[skiff.Leading](t, s); e.Info().Term != n.Raft.CurrentTerm() || len(s.C) > 0 {
			t.Errorf("got %+v and %d more events, want one of the current term", e, len(s.C))
		}
	})
}

// A stopping leader that cannot transfer its leadership emits a Warning, and stops anyway.
func TestWarningWithoutVoterToTransferTo(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		for _, n := range c.Nodes[1:] {
			require.NoError(t, n.Stop(testhook.Crash()))
		}
		n := c.Nodes[0]
		s := n.Subscribe(100)
		require.NoError(t, n.Stop(c.Ctx))
		e := clustertest.NextOf[skiff.Warning](t, s)
		if !strings.Contains(e.Err.Error(), "leadership transfer failed: ") {
			t.Errorf("got %+v, want text with 'leadership transfer failed: '", e)
		}
		clustertest.NextOf[skiff.Stopped](t, s)
	})
}

// A failed snapshot causes a Warning, even if raft started the snapshot.
func TestWarningOfFailedSnapshot(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		n, s := startWatched(t)
		require.NoError(t, n.WaitReady(t.Context()))
		for _, err := range n.DB().Leases().All(t.Context()) { // afterwards the new leader makes no more writes
			require.NoError(t, err)
		}
		require.NoError(t, n.Machine.Store().Close())
		if err := n.Raft.Snapshot(t.Context()); err == nil {
			t.Error("Snapshot succeeded on a closed state")
		}
		e := clustertest.NextOf[skiff.Warning](t, s)
		if !errors.Is(e.Err, leveldb.ErrClosed) || !strings.Contains(e.Err.Error(), "no snapshot taken at log index ") {
			t.Errorf("got %+v, want leveldb.ErrClosed with 'no snapshot taken at log index '", e)
		}
		_ = n.Stop(t.Context()) // its state is already closed
	})
}

// A follower detects that the cluster is ready without sending a request.
func TestReadyWithoutRequests(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		n := c.Nodes[1]
		n.Pool.Close() // from now on each request would fail
		events := n.Subscribe(100, skiff.KindReady, skiff.KindNotReady)
		defer events.Close()
		c.Net.Partition(c.Addrs, []string{c.Addrs[0], c.Addrs[2]})
		clustertest.NextOf[skiff.NotReady](t, events)
		c.Net.Heal()
		clustertest.NextOf[skiff.Ready](t, events)
		if _, err := n.Pool.Call(c.Ctx, c.Addrs[0], protocol.MethodLiveVoters, nil); err == nil {
			t.Error("the request succeeded, want an error")
		}
	})
}
