package membership_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// forever is longer than any test.
const forever = time.Hour

// A weakened node does not campaign, but votes for other candidates.
func TestWeakened(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, slowElections)
		leader, weak := c.WaitLeader(), c.Follower()
		other := 3 - leader - weak
		n := c.Node(weak)
		events := n.Subscribe(10, skiff.KindWeakened)
		require.NoError(t, n.Weaken(clustertest.Context(t), forever))
		if e := clustertest.NextOf[skiff.Weakened](t, events); time.Until(e.Until) <= 0 {
			t.Errorf("unexpected event %+v", e)
		}
		if s := n.State(); s != skiff.StateWeakened {
			t.Errorf("the node is %s, want %s", s, skiff.StateWeakened)
		}
		c.WantEverywhere("k", c.Put(weak, "k")) // it serves requests

		c.StopAbruptly(other)
		c.StopAbruptly(leader)
		term := n.Term()
		c.Start(other) // its log is complete, and it can win only with the vote of the weakened node
		value := c.Put(other, "k")
		if got := n.Leader(); got != c.Addrs[other] {
			t.Errorf("%s leads, want %s", got, c.Addrs[other])
		}
		if n.Term() <= term {
			t.Error("there was no election")
		}
		c.WantEverywhere("k", value)
	})
}

// All followers are weakened, and the leader dies. A follower is elected only after four election
// timeouts, unless its weakening expires or is canceled first. The election clears the other
// follower's weakening.
func TestAllFollowersWeakened(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, test := range map[string]struct {
		d            time.Duration // duration passed to Weaken
		ended, early bool
	}{
		"they stay weakened":  {d: forever},
		"the time is over":    {d: time.Second, early: true},
		"an operator ends it": {d: forever, ended: true, early: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, slowElections)
				c.WaitReady()
				strong := c.WaitLeader()
				a, b := (strong+1)%3, (strong+2)%3
				for _, i := range []int{a, b} {
					require.NoError(t, c.Node(i).Weaken(clustertest.Context(t), test.d))
				}
				c.WantEverywhere("k", c.Put(strong, "k")) // so that the logs of both are recent enough to be elected

				c.StopAbruptly(strong)
				killed := time.Now()
				if test.ended {
					require.NoError(t, c.Node(a).Weaken(clustertest.Context(t), 0))
				}

				leader := c.WaitLeader()
				if early := time.Since(killed) < 3*c.Options.ElectionTimeout; early != test.early {
					t.Errorf("%d leads after %v, want it within 3 election timeouts of %v: %v",
						leader, time.Since(killed), c.Options.ElectionTimeout, test.early)
				}
				other := a + b - leader
				if test.ended && leader != a {
					t.Errorf("%d leads, want %d, which is no longer weakened", leader, a)
				}

				c.WantEverywhere("k", c.Put(other, "k"))
				waitForState(t, c.Node(other), skiff.StateFollower)
			})
		})
	}
}

// slowElections makes a weakened node wait much longer than a normal node needs to be elected.
func slowElections(o *skiff.Options) { o.ElectionTimeout = 8 * o.HeartbeatTimeout }

// waitForState waits until a node is in a state.
func waitForState(t *testing.T, n *skiff.Node, want skiff.State) {
	t.Helper()
	events := n.Subscribe(100, skiff.KindStateChanged, skiff.KindNewLeader)
	defer events.Close()
	for n.State() != want {
		select {
		case _, ok := <-events.C:
			if !ok {
				t.Fatalf("the node has stopped, and is %s", n.State())
			}
		case <-clustertest.Context(t).Done():
			t.Fatalf("the node is %s, want %s", n.State(), want)
		}
	}
}

// Weakening the leader first transfers its leadership, and the node is not elected again.
func TestWeakenedLeader(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.WaitLeader()
		n := c.Node(leader)
		require.NoError(t, n.Weaken(clustertest.Context(t), forever))
		now := n.Leader()
		if now == "" || now == c.Addrs[leader] || n.State() != skiff.StateWeakened {
			t.Errorf("%q leads, and the node is %s, want another leader, and the node weakened", now, n.State())
		}
		c.WantEverywhere("k", c.Put(leader, "k"))
		// It does not accept a leadership transfer either.
		if err := c.Node(c.Follower()).TransferLeadership(contextFor(t, 10*c.Options.HeartbeatTimeout), c.Addrs[leader]); err == nil {
			t.Error("leadership was transferred to a weakened node")
		}
		c.WantEverywhere("k", c.Put(leader, "k"))
	})
}

func contextFor(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

// Leadership is transferred to a node that is not weakened, also when a leader leaves or stops.
func TestWeakenedNodeIsNotElected(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, give := range map[string]func(c *clustertest.Cluster, leader int) error{
		"transfer": func(c *clustertest.Cluster, leader int) error {
			return c.Node(leader).TransferLeadership(clustertest.Context(c.T), "")
		},
		"weaken": func(c *clustertest.Cluster, leader int) error {
			return c.Node(leader).Weaken(clustertest.Context(c.T), forever)
		},
		"leave": func(c *clustertest.Cluster, leader int) error {
			return c.Node(leader).Leave(clustertest.Context(c.T), c.Addrs[leader])
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				// Prevents elections on a busy machine.
				c := clustertest.New(t, 5, func(o *skiff.Options) { o.HeartbeatTimeout = 2 * time.Second })
				leader := c.WaitLeader()
				c.WantEverywhere("k", c.Put(leader, "k")) // all nodes have received the membership
				strong := (leader + 1) % 5
				for i := range c.Nodes {
					if i != leader && i != strong {
						require.NoError(t, c.Node(i).Weaken(clustertest.Context(t), forever))
					}
				}

				leaders := c.Node(strong).Subscribe(10, skiff.KindNewLeader)
				require.NoError(t, give(c, leader))
				// A new leader clears the weakening of all nodes.
				got := clustertest.NextOf[skiff.NewLeader](t, leaders)
				for got.Leader == c.Addrs[leader] { // the old leader was re-elected, on a busy machine
					got = clustertest.NextOf[skiff.NewLeader](t, leaders)
				}
				if got.Leader != c.Addrs[strong] {
					t.Errorf("%s leads, want %s", got.Leader, c.Addrs[strong])
				}
				c.Put(strong, "k")
			})
		})
	}
}

// A candidate that is weakened gives up its election.
func TestWeakenedWhileACandidate(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		alone := c.Follower()
		c.Net.Partition(c.Addrs, []string{c.Addrs[alone]}, []string{c.Addrs[(alone+1)%3], c.Addrs[(alone+2)%3]})
		n := c.Node(alone)
		waitForState(t, n, skiff.StateCandidate)
		require.NoError(t, n.Weaken(clustertest.Context(t), forever))
		if s := n.State(); s != skiff.StateWeakened {
			t.Errorf("the node is %s, want %s", s, skiff.StateWeakened)
		}
		leader := c.LeaderAmong((alone+1)%3, (alone+2)%3)
		c.Net.Heal()
		c.WantEverywhere("k", c.Put(alone, "k"))
		if got := n.Leader(); got != c.Addrs[leader] {
			t.Errorf("the leader is %s after the partition has healed, want %s", got, c.Addrs[leader])
		}
	})
}

// Weaken(0) on a leader has no effect on its leadership.
func TestWeakenWithZeroDuration(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.WaitLeader()
		if err := c.Node(leader).Weaken(clustertest.Context(t), 0); err != nil {
			t.Error(err)
		}
		var option *skiff.OptionError
		if err := c.Node(leader).Weaken(clustertest.Context(t), -time.Minute); !errors.As(err, &option) {
			t.Errorf("for a negative duration: got %v, want an OptionError", err)
		}
		if now := c.WaitLeader(); now != leader {
			t.Errorf("%d leads, want still %d", now, leader)
		}
	})
}

func TestWeakenBeforeStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 2, nil)
		n := c.NewNode(0)
		for _, address := range c.Addrs {
			if err := n.DB().Cluster().Weaken(clustertest.Context(t), address, forever); !errors.Is(err, skiff.ErrNotRunning) {
				t.Errorf("%s: got %v, want ErrNotRunning", address, err)
			}
		}
	})
}

func TestOnlyVoterCannotBeWeakened(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		if err := c.Node(0).Weaken(clustertest.Context(t), forever); !errors.Is(err, skiff.ErrQuorum) {
			t.Errorf("Weaken: got %v, want ErrQuorum", err)
		}
		c.Put(0, "k")
	})
}

// Leadership can be transferred to a given node through any node.
func TestTransferLeadership(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.HeartbeatTimeout = time.Second // a transfer may take that long on a busy machine
		})
		replica := c.Add(clustertest.Standby)
		c.Join(0, replica, skiff.AsNonvoter)

		for through := range 4 {
			for to := range 3 {
				if err := c.Node(through).TransferLeadership(clustertest.Context(t), c.Addrs[to]); err != nil {
					t.Fatalf("to %d through %d: %v", to, through, err)
				}
				if leader := c.WaitLeader(); leader != to {
					t.Errorf("%d leads, want %d", leader, to)
				}
			}
		}

		before := c.WaitLeader()
		require.NoError(t, c.Node(replica).TransferLeadership(clustertest.Context(t), ""))
		if now := c.WaitLeader(); now == before || now == replica {
			t.Errorf("%d leads, want a voter other than %d", now, before)
		}

		for _, address := range []string{c.Addrs[replica], "/ip4/10.0.0.77/tcp/9490"} {
			if err := c.Node(0).TransferLeadership(clustertest.Context(t), address); !errors.Is(err, skiff.ErrNotMember) {
				t.Errorf("to %s: got %v, want ErrNotMember", address, err)
			}
		}

		c.WantEverywhere("k", c.Put(0, "k"))
	})
}

// Leadership is not transferred to a dead node. Until a heartbeat to it has failed, a transfer waits
// for the node to catch up, and times out. After that, a transfer fails at once.
func TestTransferLeadershipWithUnreachableVoter(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.HeartbeatTimeout = time.Second
		})
		for range 3 {
			dead := c.Follower()
			c.StopAbruptly(dead)
			leader := c.WaitLeader()
			c.Put(leader, "k")

			err := c.Node(leader).TransferLeadership(clustertest.Context(t), c.Addrs[dead])
			if !errors.Is(err, skiff.ErrPeerRefused) && !errors.Is(err, skiff.ErrUnreachable) {
				t.Errorf("first transfer to the dead voter: got %v, want ErrPeerRefused or ErrUnreachable", err)
			}

			begun := time.Now()
			err = c.Node(leader).TransferLeadership(clustertest.Context(t), c.Addrs[dead])
			if took := time.Since(begun); !errors.Is(err, skiff.ErrUnreachable) || took > 0 {
				t.Errorf("second transfer to the dead voter: got %v after %v, want ErrUnreachable at once", err, took)
			}

			if err := c.Node(leader).TransferLeadership(clustertest.Context(t), ""); err != nil {
				t.Error(err)
			}
			if now := c.WaitLeader(); now == leader {
				t.Errorf("%d still leads", now)
			}

			c.Start(dead)
			c.WaitReady()
		}
	})
}

// The leader learns that a voter is back from its next heartbeat, and raft backs off between failed
// heartbeats. A transfer in that time must not fail.
func TestTransferLeadershipToVoterThatHasJustRestarted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		voter := (leader + 1) % 3
		c.Kill(voter)
		time.Sleep(5 * time.Second) // the backoff reaches its maximum
		c.Restart(voter)
		require.NoError(t, c.Node(leader).TransferLeadership(t.Context(), c.Address(voter)))
	})
}
