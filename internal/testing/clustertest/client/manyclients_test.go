package client_test

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// lateLog delays each write by a fixed time, regardless of its number of entries.
type lateLog struct {
	raft.LogStore
	late time.Duration
}

func (l lateLog) StoreLogs(logs []*raft.Log) error {
	time.Sleep(l.late)
	return l.LogStore.StoreLogs(logs)
}

// TestThousandsOfClientsOnSlowDisks uses slow disks, so that requests queue for longer than
// RPCTimeout and an election. No client may get ErrNoLeader.
func TestThousandsOfClientsOnSlowDisks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const clients = 5000
		c := clustertest.Inspect(t, 3, func(_ int, s *clustertest.Start) {
			s.Context = clustertest.WithStores(s.Context, disk.Memory{}, func(s *raftlog.Stores) {
				s.Log = lateLog{s.Log, 20 * time.Millisecond}
			})
			s.Timing = skiff.Timing{HeartbeatTimeout: 200 * time.Millisecond, RPCTimeout: 500 * time.Millisecond}
		})
		for _, n := range c.Nodes {
			require.NoError(t, n.WaitReady(c.Ctx))
		}

		leader := c.Nodes[slices.Index(c.Addrs, c.Nodes[0].Leader())]
		term, begun := leader.Raft.CurrentTerm(), time.Now()
		var all sync.WaitGroup
		for range clients {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(c.Ctx, 9*time.Second)
				defer cancel()
				if _, err := leader.Replica.SendForClient(replica.ForClient(ctx), access.Client(""),
					command.EncodeRegister(command.Proof{})); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()

		if took := time.Since(begun); took < 2*leader.Options.RPCTimeout {
			t.Errorf("the load lasted only %v, want at least twice RPCTimeout for a meaningful test", took)
		}
		if now := leader.Raft.CurrentTerm(); now != term {
			t.Errorf("got term %d, want %d (no election)", now, term)
		}
	})
}

// TestGoroutinesPerIdleConnection allows one goroutine on each side of an idle connection. With
// thousands of connections, more goroutines would prolong garbage collection and delay heartbeats.
func TestGoroutinesPerIdleConnection(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		const conns = 500
		a := clustertest.StartForRawConns(t)
		synctest.Wait()
		before := runtime.NumGoroutine()

		for range conns {
			_, err := a.Call(a.Client(0, wire.KindClient), protocol.MethodCluster, nil)
			require.NoError(t, err)
		}
		synctest.Sleep(time.Second) // idle workers wait briefly for more requests

		const most = 2*conns + 50 // one on each side, and a margin for the nodes' own work
		if n := runtime.NumGoroutine() - before; n > most {
			t.Errorf("got %d goroutines for %d connections, want at most %d", n, conns, most)
		}
	})
}

// TestClientsConnectToNewLeaderOverTime checks that clients spread their connections to the leader
// over time. A client that writes only once does not connect to the leader at all.
func TestClientsConnectToNewLeaderOverTime(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		const clients = 100
		c := clustertest.StartWithManualElections(t, 3, nil)
		var dbs []*skiff.DB
		for range clients {
			db, err := skiff.Dial(c.Ctx, []string{c.Addrs[1]}, skiff.DialOptions{Transport: c.Net.Host("client")})
			require.NoError(t, err)
			defer db.Close()
			dbs = append(dbs, db)
		}

		atLeader := func() int {
			for _, db := range dbs {
				require.NoError(t, db.Put([]byte("k"), nil, nil))
			}
			time.Sleep(10 * time.Millisecond)
			open, _ := c.Nodes[0].Network.Clients()
			return open
		}

		if n := atLeader(); n > clients/10 {
			t.Errorf("%d of %d clients moved to the leader at once, want at most a tenth", n, clients)
		}

		time.Sleep(client.LeaderDialSpread)
		if n := atLeader(); n != clients {
			t.Errorf("%d of %d clients moved to the leader, want all", n, clients)
		}
	})
}
