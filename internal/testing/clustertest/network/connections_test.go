package network_test

import (
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A connection without incoming data is closed: a live peer would have sent pings, or closed it
// earlier.
func TestIdleConnectionsAreClosed(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		for _, kind := range []wire.Kind{wire.KindRaft, wire.KindRPC, wire.KindClient} {
			conn, reply := clustertest.Handshake(t, c.Net.Host("gone"), wire.Preface{
				Kind:      kind,
				ClusterID: c.Nodes[0].Cluster.Known(),
				From:      "/ip4/10.0.0.9/tcp/9490",
				To:        c.Addrs[0],
			})
			if reply.Refused != wire.Accepted {
				t.Fatalf("the handshake was refused: %+v", reply)
			}
			began := time.Now()
			require.NoError(t, conn.SetReadDeadline(began.Add(3*time.Minute)))
			_, err := conn.Read(make([]byte, 1))
			if took := time.Since(began); took != time.Minute || !errors.Is(err, io.EOF) {
				t.Errorf("%s: after %v: got %v, want EOF after a minute", kind, took, err)
			}
			require.NoError(t, conn.Close())
		}
	})
}

// watch subscribes to a node's connection events about a peer. The returned function returns the
// events since its last call.
func watch(c *clustertest.Inspected, node, peer int) (told func() []skiff.Event) {
	s := c.Nodes[node].Subscribe(10000, skiff.KindConnected, skiff.KindDisconnected, skiff.KindReconnecting, skiff.KindPeerFailed)
	c.T.Cleanup(s.Close)
	return func() (told []skiff.Event) {
		synctest.Wait()
		for {
			select {
			case e := <-s.C:
				if peerOf(e) == c.Addrs[peer] {
					told = append(told, e)
				}
			default:
				return told
			}
		}
	}
}

func peerOf(e skiff.Event) string {
	switch e := e.(type) {
	case skiff.Connected:
		return e.Peer
	case skiff.Disconnected:
		return e.Peer
	case skiff.Reconnecting:
		return e.Peer
	case skiff.PeerFailed:
		return e.Peer
	}
	return ""
}

// The leader emits events when it loses a follower, for each attempt to reconnect, and when either
// side has reconnected. A second outage causes the same events.
func TestConnectionEvents(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		told := watch(c, 0, 2)
		connected := c.Nodes[0].Network.Connected
		for range 2 {
			require.NoError(t, c.Nodes[2].Stop(testhook.Crash()))
			time.Sleep(10 * time.Second)
			if connected(c.Addrs[2]) || !connected(c.Addrs[1]) {
				t.Error("Connected reports the wrong peers")
			}
			c.Nodes[2] = clustertest.StartNode(t, context.Background(), c.Addrs[2], skiff.Options{
				InMemory:         true,
				Peers:            c.Addrs[:2],
				Transport:        c.Net.Host(c.Addrs[2]),
				HeartbeatTimeout: 150 * time.Millisecond,
			})
			require.NoError(t, c.Nodes[2].WaitReady(c.Ctx))
			tries, failed, lost, back := 0, 0, 0, 0
			for _, e := range told() {
				switch e := e.(type) {
				case skiff.Reconnecting:
					if tries++; e.Try != tries || failed == 0 {
						t.Errorf("got Try = %d after %d failures, want %d after at least one", e.Try, failed, tries)
					}
				case skiff.PeerFailed:
					failed++
					if !errors.Is(e.Err, skiff.ErrUnreachable) {
						t.Errorf("PeerFailed has %v, want ErrUnreachable", e.Err)
					}
				case skiff.Disconnected:
					lost++
				case skiff.Connected:
					if back++; back != lost {
						t.Errorf("got %d disconnects and %d reconnects, want equal numbers", lost, back)
					}
				}
			}

			if tries < 10 || failed < 10 {
				t.Errorf("got %d Reconnecting and %d PeerFailed events, want at least 10 of each", tries, failed)
			}
			if lost != 1 || back != 1 {
				t.Errorf("got %d Disconnected and %d Connected events, want one of each", lost, back)
			}
			if !connected(c.Addrs[2]) {
				t.Error("the restarted peer is not connected")
			}
		}
	})
}

// Pings measure the latency of a peer.
func TestLatencyEvent(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		const delay = 7 * time.Millisecond
		c.Net.OnWrite(func(from, to string, _ int) {
			if from == c.Addrs[0] && to == c.Addrs[1] {
				time.Sleep(delay)
			}
		})

		s := c.Nodes[1].Subscribe(10, skiff.KindRPCLatency)
		c.Put(1, "forwarded")
		time.Sleep(3 * time.Second) // longer than the ping interval
		s.Close()

		told := false
		for e := range s.C {
			if e := e.(skiff.RPCLatency); e.Peer == c.Addrs[0] {
				told = true
				if e.Duration != delay || e.Node != c.Addrs[1] {
					t.Errorf("got %+v, want node 1 and the simulated delay", e)
				}
			}
		}
		if !told {
			t.Error("no RPCLatency event for the leader")
		}
	})
}

// Connections between followers, which elections use, are closed when idle and reopened on demand.
// Neither is reported as a failure. A follower's connection to the leader, over which it forwards
// writes, stays open, because the leader asks every few seconds whether the followers can connect
// to it.
func TestIdleConnectionsReconnect(t *testing.T) {
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		var seen memnet.DialLog
		c := clustertest.StartWithFixedLeader(t, func(i int, s *clustertest.Start) {
			if i == 1 {
				s.Transport = seen.Around(s.Transport)
			}
		})
		told := watch(c, 1, 2)
		connected := c.Nodes[1].Network.Connected

		for range 3 {
			require.NoError(t, clustertest.RequestPreVote(c.Nodes[1], c.Nodes[2]))
			if !connected(c.Addrs[2]) {
				t.Error("not connected after a request")
			}

			for range 2 { // dials are not counted, because a pre-vote may open a spare connection
				time.Sleep(20 * time.Second)
				if !connected(c.Addrs[2]) {
					t.Error("the connection was closed while it was in use")
				}
				require.NoError(t, clustertest.RequestPreVote(c.Nodes[1], c.Nodes[2]))
			}

			time.Sleep(31 * time.Second)
			if connected(c.Addrs[2]) || c.Nodes[2].Network.Connected(c.Addrs[1]) {
				t.Error("the idle connection was not closed")
			}
		}

		for _, e := range told() {
			if e.Kind() == skiff.KindReconnecting || e.Kind() == skiff.KindPeerFailed {
				t.Errorf("unexpected event %#v", e)
			}
		}

		// The check for a split brain dials the leader and the other follower alike.
		extraDials := func() int { return len(seen.Dials(c.Addrs[0])) - len(seen.Dials(c.Addrs[2])) }
		before := extraDials()
		for range 3 {
			c.Put(1, "forwarded")
			time.Sleep(time.Minute)
		}
		if n := extraDials() - before; n != 0 {
			t.Errorf("%d extra dials to the leader for 3 writes, a minute apart, want 0", n)
		}
	})
}

// One of three nodes is unreachable, so dials to it time out. The other two serve requests as fast
// as before, even while many requests wait for that node. The number of goroutines does not grow.
func TestUnreachablePeerDoesNotSlowOthers(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		var seen memnet.DialLog
		c := clustertest.StartWithFixedLeader(t, func(i int, s *clustertest.Start) {
			if i != 2 {
				s.Transport = seen.Around(s.Transport)
			}
		})
		c.Net.Partition(c.Addrs, c.Addrs[:2])
		dead := c.Addrs[2]
		before := len(seen.Dials(dead))

		var goroutines []int
		var inVain sync.WaitGroup
		for range 120 {
			for range 20 {
				inVain.Go(func() {
					if _, err := c.Nodes[1].Pool.Call(c.Ctx, dead, protocol.MethodPing, nil); err == nil {
						t.Error("the unreachable node responded")
					}
				})
			}

			for node := range 2 {
				began := time.Now()
				c.Put(node, "meanwhile")
				if v, err := c.Nodes[1-node].DB().WithContext(c.Ctx).Get([]byte("k"), nil); err != nil || string(v) != "meanwhile" {
					t.Errorf("got %q, %v, want 'meanwhile'", v, err)
				}
				if took := time.Since(began); took > 200*time.Millisecond {
					t.Errorf("a write on node %d and a read on the other took %v, want at most 200ms", node, took)
				}
			}

			time.Sleep(time.Second)
			goroutines = append(goroutines, runtime.NumGoroutine())
		}
		inVain.Wait()

		if early, late := slices.Max(goroutines[:60]), slices.Min(goroutines[60:]); late > early+3 {
			t.Errorf("at least %d goroutines throughout the second minute, want at most 3 more than the first minute's peak of %d",
				late, early)
		}
		if n := seen.AtOnce(dead); n > 6 { // the leader's heartbeats, entries, read indexes and probes, and the requests of both nodes
			t.Errorf("%d dials at a time, want at most 6", n)
		}
		if n := len(seen.Dials(dead)) - before; n > 120 {
			t.Errorf("%d dials in two minutes, want at most 120", n)
		}
	})
}
