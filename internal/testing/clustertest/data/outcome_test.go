package data_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// If a write is applied and its reply is lost, the error must not be ErrNotApplied, regardless of
// how the last attempt fails. Here the client's second and last attempt certainly has no effect.
func TestLostReplyIsUnknownOutcome(t *testing.T) {
	t.Parallel()
	key := []byte("k")

	// The leader replicates the write, and then receives no more messages. It loses its leadership,
	// and the other nodes commit the write.
	t.Run("leadership lost", func(t *testing.T) {
		t.Parallel()
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 3, clustertest.InMemory)
			leader := c.WaitLeader()
			db := clustertest.DialOnce(c, leader)
			clustertest.MustPut(t, db, "first", "") // opens the session

			before := c.Node(leader).Stats().LastIndex
			var mu sync.Mutex
			heard := true
			c.Net.OnWrite(func(from, to string, _ int) {
				mu.Lock()
				defer mu.Unlock()
				for i, a := range c.Addrs {
					if heard && from == a && to == c.Addrs[leader] && i != leader && c.Node(i).Stats().LastIndex > before {
						c.Net.Cut(c.Addrs[(leader+1)%3], to)
						c.Net.Cut(c.Addrs[(leader+2)%3], to)
						heard = false
					}
				}
			})

			wantUnknown(t, db.Put(key, []byte("v"), nil))

			c.Net.OnWrite(nil)
			c.LeaderAmong((leader+1)%3, (leader+2)%3)
			c.Net.Heal()
			c.WaitValue((leader+1)%3, key, "v")
		})
	})

	// The node applies the write, its reply is lost, and then the node is killed.
	t.Run("connection lost", func(t *testing.T) {
		t.Parallel()
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 1, nil)
			db := clustertest.DialOnce(c, 0)
			clustertest.MustPut(t, db, "first", "")

			c.Net.Cut(c.Addrs[0], "client")
			done := make(chan error, 1)
			go func() { done <- db.Put(key, []byte("v"), nil) }()
			c.WaitValue(0, key, "v")
			c.StopAbruptly(0)

			wantUnknown(t, <-done)
			c.Start(0)
			c.WaitValue(0, key, "v")
		})
	})
}

// A follower forwards a client's write. Its reply to the client is lost, and it is killed. The
// retry through another follower returns the result of the first attempt.
func TestRestartOfTheForwardingNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.WaitLeader()
		first, second := (leader+1)%3, (leader+2)%3
		c.Net.Cut("client", c.Addrs[leader]) // so that a follower has to forward
		db, err := skiff.Dial(clustertest.Context(t), []string{c.Addrs[first], c.Addrs[second]}, skiff.DialOptions{
			Transport:  c.Net.Host("client"),
			RPCTimeout: 500 * time.Millisecond,
		})
		require.NoError(t, err)
		t.Cleanup(func() { _ = db.Close() })
		clustertest.MustPut(t, db, "k", "before")
		before := versionOf(t, c.Node(leader).DB(), "k")

		c.Net.Cut(c.Addrs[first], "client")
		type result struct {
			version uint64
			err     error
		}
		done := make(chan result, 1)
		go func() {
			version, err := db.CompareAndSwap(clustertest.Context(t), []byte("k"), before, []byte("after"))
			done <- result{version, err}
		}()

		c.WaitValue(leader, []byte("k"), "after")
		version := versionOf(t, c.Node(leader).DB(), "k")
		c.StopAbruptly(first)
		if r := <-done; r.err != nil || r.version != version {
			t.Errorf("the retry: got version %d, %v, want %d, that of the first attempt", r.version, r.err, version)
		}

		c.Start(first)
		c.Net.Heal()
		for i := range c.Nodes {
			c.WaitValue(i, []byte("k"), "after")
			if v := versionOf(t, c.Node(i).DB(), "k"); v != version {
				t.Errorf("node %d has version %d, want %d", i, v, version)
			}
		}
	})
}

func wantUnknown(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, skiff.ErrUnknownOutcome) || errors.Is(err, skiff.ErrNotApplied) {
		t.Errorf("got %v, want ErrUnknownOutcome", err)
	}
}
