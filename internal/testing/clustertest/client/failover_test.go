package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// maxLatency is the latency limit for a request after the client has failed over.
const maxLatency = 50 * time.Millisecond

// throughEachRole runs a test in a synctest bubble, once with a client connected to the leader and
// once with a client connected to a follower.
func throughEachRole(t *testing.T, name string, test func(t *testing.T, c *clustertest.Cluster, node int, db *skiff.DB)) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(name+" through the "+role, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, clustertest.InMemory)
				node := c.WaitLeader()
				if role == "follower" {
					node = c.Follower()
				}
				db := clustertest.DialFrom(t, c, c.Addrs[node])
				clustertest.MustPut(t, db, "k", "v")
				test(t, c, node, db)
			})
		})
	}
}

// wantWithin calls call once for each limit, and checks that it succeeds in that time.
func wantWithin(t *testing.T, limits []time.Duration, call func() error) {
	t.Helper()
	for i, limit := range limits {
		begun := time.Now()
		require.NoError(t, call())
		if took := time.Since(begun); took > limit {
			t.Errorf("call %d took %v, want at most %v", i, took, limit)
		}
	}
}

// TestClientFailsOverFromPartitionedNode partitions a client's node from the other nodes. For every kind of
// request, the client fails over within about the time of an election, and stays on the new node.
func TestClientFailsOverFromPartitionedNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, call := range map[string]func(context.Context, *skiff.DB) error{
		"get": func(ctx context.Context, db *skiff.DB) error {
			_, err := db.WithContext(ctx).Get([]byte("k"), nil)
			return err
		},
		"view": func(ctx context.Context, db *skiff.DB) error {
			return db.View(ctx, func(tx *skiff.Tx) error {
				_, err := tx.Get([]byte("k"))
				return err
			})
		},
		"iterator": func(ctx context.Context, db *skiff.DB) error {
			it := db.WithContext(ctx).NewIterator(nil, nil)
			defer it.Release()
			it.First()
			return it.Error()
		},
		"put":      func(ctx context.Context, db *skiff.DB) error { return db.WithContext(ctx).Put([]byte("k"), nil, nil) },
		"checksum": func(ctx context.Context, db *skiff.DB) error { _, err := db.Checksum(ctx); return err },
		"transfer": func(ctx context.Context, db *skiff.DB) error { return db.Cluster().TransferLeadership(ctx, "") },
		"transaction": func(ctx context.Context, db *skiff.DB) error {
			return db.Update(ctx, func(tx *skiff.Tx) error {
				_, err := tx.Get([]byte("k"))
				return errors.Join(err, tx.Put([]byte("k"), []byte("w")))
			})
		},
	} {
		throughEachRole(t, name, func(t *testing.T, c *clustertest.Cluster, node int, db *skiff.DB) {
			c.Isolate(node)
			// Elections take one to three times HeartbeatTimeout, 150 ms.
			wantWithin(t, []time.Duration{time.Second, maxLatency, maxLatency}, func() error {
				ctx, cancel := context.WithCancel(context.Background()) // without a deadline
				defer cancel()
				defer time.AfterFunc(time.Minute, cancel).Stop()
				return call(ctx, db)
			})
		})
	}
}

// TestClientFailsOverFromFrozenNode makes requests that time out before the client can detect that its
// node is frozen. The client still fails over.
func TestClientFailsOverFromFrozenNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		node := c.Follower()
		db := clustertest.DialFrom(t, c, c.Addrs[node])
		clustertest.MustPut(t, db, "k", "v")

		c.Net.Freeze(c.Addrs[node])
		defer c.Net.Thaw(c.Addrs[node])
		failed := 0
		clustertest.Until(t, "another node is asked", func() bool {
			ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
			defer cancel()
			_, err := db.WithContext(ctx).Get([]byte("k"), nil)
			if err != nil {
				failed++
			}
			return err == nil
		})

		if failed > 6 {
			t.Errorf("%d calls of 500ms failed before the failover, want at most 6", failed)
		}
	})
}

// TestClientDoesNotWaitForFrozenNode checks that a request to a frozen node is retried on another
// node, and that later requests go there directly.
func TestClientDoesNotWaitForFrozenNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, call := range map[string]func(db *skiff.DB) error{
		"get": func(db *skiff.DB) error { _, err := db.Get([]byte("k"), nil); return err },
		"put": func(db *skiff.DB) error { return db.Put([]byte("k"), nil, nil) },
		"view": func(db *skiff.DB) error {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			return db.View(ctx, func(tx *skiff.Tx) error { _, err := tx.Get([]byte("k")); return err })
		},
	} {
		throughEachRole(t, name, func(t *testing.T, c *clustertest.Cluster, node int, db *skiff.DB) {
			c.Net.Freeze(c.Addrs[node])
			defer c.Net.Thaw(c.Addrs[node])
			// The client gives up on the node after 1.5 s. By then a new leader has been elected.
			wantWithin(t, []time.Duration{2 * time.Second, maxLatency, maxLatency}, func() error { return call(db) })
		})
	}
}

// TestClientBehindAPortForward connects a client that can reach only one follower. Its writes do
// not wait for a direct connection to the leader. During an election it wastes little time dialing
// the other addresses.
func TestClientBehindAPortForward(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		node, leader := c.Follower(), c.WaitLeader()
		for i, a := range c.Addrs {
			if i != node {
				c.Net.Cut("client", a)
			}
		}

		within := func(what string, limit time.Duration, call func(db *skiff.DB) error) {
			t.Helper()
			db, err := skiff.Dial(clustertest.Context(t), []string{c.Addrs[node]}, clustertest.ClientOptions(c))
			require.NoError(t, err)
			defer db.Close()
			for i := range 3 {
				begun := time.Now()
				require.NoError(t, call(db))
				if took := time.Since(begun); took > limit {
					t.Errorf("%s %d took %v, want at most %v", what, i, took, limit)
				}
			}
		}

		put := func(db *skiff.DB) error { return db.Put([]byte("k"), []byte("v"), nil) }
		get := func(db *skiff.DB) error { _, err := db.Get([]byte("k"), nil); return err }
		const aMoment = 50 * time.Millisecond
		within("put", aMoment, put)
		within("get", aMoment, get)

		c.StopAbruptly(leader)
		within("get during an election", 1500*time.Millisecond, get)
		within("put after it", aMoment, put)
	})
}

// TestClientErrorListsEachNode checks that the error includes each node's reply. There is no
// leader, because all nodes are partitioned.
func TestClientErrorListsEachNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		db := clustertest.DialFrom(t, c, c.Addrs...)
		clustertest.MustPut(t, db, "k", "v")
		c.Isolate(0)
		c.Isolate(1)
		_, getErr := db.Get([]byte("k"), nil)
		for call, err := range map[string]error{"get": getErr, "put": db.Put([]byte("k"), nil, nil)} {
			if !errors.Is(err, skiff.ErrNoLeader) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, skiff.ErrUnreachable) {
				t.Errorf("%s: got %v, want ErrNoLeader and context.DeadlineExceeded, not ErrUnreachable", call, err)
			}
			for _, a := range c.Addrs {
				if !strings.Contains(err.Error(), a+": ") {
					t.Errorf("%s: the error lacks the reply of %s: %v", call, a, err)
				}
			}
		}
	})
}

// TestClientWithHighLatency checks that a client does not mistake high latency for an unreachable
// node, even when it reconnects.
func TestClientWithHighLatency(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const roundTrip = 200 * time.Millisecond
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 3) // TLS makes a dial one round trip longer
		c.Options.InMemory = true
		c.StartAll()
		clustertest.GrantAllKeys(t, c.Node(0).DB())
		for _, addr := range c.Addrs {
			c.Net.SetLink("client", addr, memnet.Link{Delay: roundTrip / 2})
			c.Net.SetLink(addr, "client", memnet.Link{Delay: roundTrip / 2})
		}

		db := c.As(a, "app")
		for range 40 { // until the client has measured the round trip of an open connection
			clustertest.MustPut(t, db, "k", "v")
			time.Sleep(time.Second)
		}
		node := c.ServedBy(db)

		time.Sleep(5 * time.Minute)           // the idle connection is closed
		const handshakeCPU = time.Millisecond // the fake clock does not count it
		for _, addr := range c.Addrs {
			c.Net.SetLink("client", addr, memnet.Link{Delay: roundTrip/2 + handshakeCPU})
		}

		begun := time.Now()
		clustertest.WantValue(t, db, "k", "v")
		if took := time.Since(begun); took >= 5*roundTrip { // three for handshakes and one for the request
			t.Errorf("the call took %v, want four round trips of %v", took, roundTrip)
		}
		if now := c.ServedBy(db); now != node {
			t.Errorf("the client uses node %d, want %d", now, node)
		}
	})
}
