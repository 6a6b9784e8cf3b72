package life_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// waitReadiness waits until a node's Stats.Ready equals want. It consumes the events of s.
func waitReadiness(t *testing.T, n *skiff.Node, s *skiff.Subscription, want bool) {
	t.Helper()
	for n.Stats().Ready != want {
		select {
		case _, ok := <-s.C:
			if !ok {
				t.Fatalf("%s has stopped", n.Address())
			}
		case <-clustertest.Context(t).Done():
			t.Fatalf("ready on %s: %v, want %v", n.Address(), !want, want)
		}
	}
}

// A partitioned node, whether leader or follower, emits NotReady, and emits Ready after the
// partition heals.
func TestReadyWithQuorum(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		for _, role := range []string{"leader", "follower"} {
			away := c.WaitLeader()
			if role == "follower" {
				away = c.Follower()
			}
			n := c.Node(away)
			s := n.Subscribe(1000, skiff.KindReady, skiff.KindNotReady)

			c.Net.Partition(c.Addrs, []string{c.Addrs[away]}, c.Others(away))
			waitReadiness(t, n, s, false)
			c.Put((away+1)%3, "k") // the others have quorum
			if n.Stats().Ready {
				t.Errorf("the %s is ready although it is partitioned", role)
			}

			c.Net.Heal()
			waitReadiness(t, n, s, true)
			c.WaitReady()
		}
	})
}

// All nodes stay ready during leadership transfers, even under load. Otherwise a readiness probe
// would take them out of service.
func TestReadyWhileLeaderChangesHands(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		c.WaitReady()
		c.Net.SetLinks(memnet.Link{Delay: time.Millisecond})
		var subs []*skiff.Subscription
		for _, n := range c.Nodes {
			subs = append(subs, n.Subscribe(1000, skiff.KindNotReady))
		}

		var writing sync.WaitGroup
		ctx, cancel := context.WithCancel(clustertest.Context(t))
		for _, n := range c.Nodes {
			writing.Go(func() {
				for ctx.Err() == nil {
					_ = n.DB().WithContext(ctx).Put([]byte("k"), nil, nil)
				}
			})
		}

		for range 20 {
			if err := c.Node(0).TransferLeadership(ctx, c.Addrs[c.Follower()]); err != nil {
				t.Error(err)
			}
			time.Sleep(c.Options.HeartbeatTimeout)
		}
		cancel()
		writing.Wait()

		for i, s := range subs {
			s.Close()
			for range s.C {
				t.Errorf("node %d was not ready", i)
			}
		}
	})
}

// With ReadyVoters = 3, a cluster with one of three voters down serves requests, but is not ready.
func TestReadyVoters(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, func(o *skiff.Options) { o.ReadyVoters = 3 })
		var lives []*skiff.Subscription
		for i := range c.Nodes {
			lives = append(lives, c.StartSubscribed(i))
		}
		c.WaitReady()

		var turns []*skiff.Subscription
		for _, n := range c.Nodes {
			turns = append(turns, n.Subscribe(1000, skiff.KindReady, skiff.KindNotReady))
		}

		away := c.Follower()
		c.StopAbruptly(away)
		for i := range c.Nodes {
			if i != away {
				waitReadiness(t, c.Node(i), turns[i], false)
				c.Put(i, "k")
			}
		}

		lives = append(lives, c.StartSubscribed(away))
		for i := range c.Nodes {
			if i != away {
				waitReadiness(t, c.Node(i), turns[i], true)
			}
		}
		c.WaitReady()

		for i := range c.Nodes {
			c.Stop(i)
		}
		for _, s := range lives {
			wantValidLifecycle(t, allEvents(t, s), skiff.StateStopped)
		}
	})
}

// If ReadyVoters exceeds the number of voters, the cluster serves requests and is never ready.
func TestReadyVotersAboveNumberOfVoters(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, func(o *skiff.Options) { o.ReadyVoters, o.InMemory = 4, true })
		var subs []*skiff.Subscription
		for i := range c.Nodes {
			subs = append(subs, c.StartSubscribed(i))
		}

		for i, n := range c.Nodes {
			c.Put(i, "k")
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			err := n.WaitReady(ctx)
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) ||
				!strings.Contains(err.Error(), "3 voters answer the leader") ||
				!strings.Contains(err.Error(), "ReadyVoters is 4") {
				t.Errorf("node %d: got %v, want context.DeadlineExceeded with '3 voters answer the leader' and 'ReadyVoters is 4'", i, err)
			}
			if n.Stats().Ready {
				t.Errorf("node %d says that it is ready", i)
			}
		}

		for i := range c.Nodes {
			c.Stop(i)
			for _, e := range allEvents(t, subs[i]) {
				if e.Kind() == skiff.KindReady {
					t.Errorf("node %d was ready", i)
				}
			}
		}
	})
}
