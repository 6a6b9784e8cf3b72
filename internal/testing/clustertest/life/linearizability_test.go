package life_test

import (
	"context"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The reply to a write is lost, another client overwrites the key, and then the write is repeated.
// It was already applied, so it must neither be applied again nor fail with a conflict.
func TestRetriedWriteIsAppliedOnce(t *testing.T) {
	t.Parallel()
	key := []byte("k")
	for _, through := range []string{"follower", "client"} {
		for _, kind := range []string{"put", "transaction"} {
			t.Run(kind+" through a "+through, func(t *testing.T) {
				clustertest.Bubble(t, func(t *testing.T) {
					c := clustertest.New(t, 3, nil)
					remote := clustertest.Dial(c)
					defer remote.Close()
					leader := c.WaitLeader()
					db, host := remote, "client"
					if through == "follower" {
						i := c.Follower()
						db, host = c.Node(i).DB(), c.Addrs[i]
					}

					if err := db.Put(key, []byte("before"), nil); err != nil { // opens the session and the connection to the leader
						t.Fatal(err)
					}

					tr, err := db.OpenTransaction()
					require.NoError(t, err)
					defer tr.Discard()
					if _, err := tr.Get(key, nil); err != nil {
						t.Fatal(err)
					}
					require.NoError(t, tr.Put(key, []byte("repeated"), nil))

					c.Net.Cut(c.Addrs[leader], host)
					done := make(chan error, 1)
					go func() {
						if kind == "transaction" {
							done <- tr.Commit()
						} else {
							done <- db.Put(key, []byte("repeated"), nil)
						}
					}()
					c.WaitValue(leader, key, "repeated")
					require.NoError(t, c.Node(leader).DB().Put(key, []byte("after"), nil))

					c.Net.Heal()
					if err := <-done; err != nil {
						t.Errorf("the write was applied, but returned %v", err)
					}
					c.WantEverywhere("k", "after")
				})
			})
		}
	}
}

// A deposed leader that has not noticed yet serves no linearizable reads. Normally its lease makes
// it step down in time. Here its lease is much longer than the other nodes' timeout, as if its
// clock had stopped.
func TestDeposedLeaderServesNoReads(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		const timeout = 300 * time.Millisecond
		c := clustertest.Prepare(t, 3, func(o *skiff.Options) { o.HeartbeatTimeout = timeout })
		const slow = 0
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i == slow {
				o.HeartbeatTimeout = 4 * timeout // heartbeats are still frequent enough for the others
			}
		}
		for i := range c.Nodes {
			c.Start(i)
		}
		c.WaitReady()

		// Make the slow node the leader, by leaving it as the only possible target of a leadership
		// transfer.
		for c.WaitLeader() != slow {
			leader := c.WaitLeader()
			other := 3 - leader - slow
			c.StopAbruptly(other)
			c.Put(leader, "k")
			c.Stop(leader)
			c.Start(leader)
			c.Start(other)
		}

		old := c.Node(slow)
		c.Put(slow, "k")
		c.Net.Partition(c.Addrs, []string{c.Addrs[slow]}, []string{c.Addrs[1], c.Addrs[2]})
		value := c.Put(c.LeaderAmong(1, 2), "k")

		ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
		defer cancel()
		if v, err := old.DB().WithContext(ctx).Get([]byte("k"), nil); err == nil && string(v) != value {
			t.Errorf("stale read: got %q, want the acknowledged %q", v, value)
		}
		t.Logf("the old leader still considered itself the leader: %v", old.Leader() == c.Addrs[slow])

		c.Net.Heal()
		c.WantEverywhere("k", value)
	})
}
