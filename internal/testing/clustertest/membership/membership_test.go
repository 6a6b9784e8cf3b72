package membership_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A cluster grows from one node to five during writes. Each node is added through another member,
// and at the end the first node is not needed any more.
func TestGrowFromOneToFive(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, store := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL} {
		t.Run(string(store), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, func(o *skiff.Options) { o.LogStore = store })

				stop := c.WriteInBackground(0)
				voters := []int{0}
				for i := 1; i < 5; i++ {
					if added := c.Add(clustertest.Standby); added != i {
						t.Fatalf("the added node has the index %d, want %d", added, i)
					}
					events := c.Node(0).Subscribe(100, skiff.KindJoined, skiff.KindPromoted)
					c.Join(i-1, i)
					voters = append(voters, i)
					if e := clustertest.NextOf[skiff.Joined](t, events); e.Peer != c.Addrs[i] || e.Voter {
						t.Errorf("unexpected event %+v", e)
					}
					if e := clustertest.NextOf[skiff.Promoted](t, events); e.Peer != c.Addrs[i] {
						t.Errorf("unexpected event %+v", e)
					}
					events.Close()
				}
				stop()

				c.WantMembers(voters, nil)
				value := c.Put(4, "k")
				c.WantEverywhere("k", value)
				c.WantSameState()

				c.StopAbruptly(0)
				c.StopAbruptly(1)
				c.WantEverywhere("k", value)
				c.WantEverywhere("k", c.Put(2, "k"))

				for i := 2; i < 5; i++ { // all restart as members
					c.StopAbruptly(i)
				}
				for i := range 5 {
					c.Start(i)
				}
				c.WaitReady()
				c.WantMembers(voters, nil)
			})
		})
	}
}

// A new node with Join adds itself, even though the listed members are down or are not the leader.
func TestJoinOnStartup(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		down := c.Follower()
		c.StopAbruptly(down)
		other := 3 - down - c.WaitLeader()
		i := c.Add(func(o *skiff.Options) { o.Join = []string{c.Addrs[down], c.Addrs[other]} })
		c.WaitReady()
		if got, err := c.Node(i).DB().Get([]byte("k"), nil); err != nil || string(got) != value {
			t.Errorf("got %q, %v, want %q", got, err, value)
		}
		events := c.Node(i).Subscribe(100, skiff.KindPromoted)
		c.Start(down) // while it is down, a fourth voter could cost the quorum
		if e := clustertest.NextOf[skiff.Promoted](t, events); e.Peer != c.Addrs[i] {
			t.Errorf("unexpected event %+v", e)
		}
		c.WaitReady()
		c.WantMembers([]int{0, 1, 2, 3}, nil)

		c.StopAbruptly(i) // after a restart it does not ask to join again
		c.Start(i)
		c.WaitReady()
		c.WantMembers([]int{0, 1, 2, 3}, nil)
	})
}

// A nonvoter serves all requests, and does not count towards the quorum until it is promoted.
func TestNonvoter(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		replica := c.Add(clustertest.Standby)
		c.Join(0, replica, skiff.AsNonvoter)
		c.WantMembers([]int{0}, []int{replica})
		asked := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = []string{c.Addrs[0]}, true })
		c.WaitReady()
		c.WantMembers([]int{0}, []int{replica, asked})
		c.WantEverywhere("k", c.Put(replica, "k"))

		c.Join(asked, replica, skiff.AsNonvoter) // changes nothing
		c.WantMembers([]int{0}, []int{replica, asked})
		c.StopAbruptly(replica) // its loss does not matter
		c.StopAbruptly(asked)
		value := c.Put(0, "k")
		c.Start(replica)
		c.Start(asked)
		c.WaitReady()
		c.WantEverywhere("k", value)
		c.WantMembers([]int{0}, []int{replica, asked})

		c.Join(replica, replica)
		c.WantMembers([]int{0, replica}, []int{asked})
		c.Join(0, replica, skiff.AsNonvoter) // AsNonvoter does not demote a voter
		c.Join(0, replica)
		c.WantMembers([]int{0, replica}, []int{asked})
	})
}

// An invalid Join returns an error with the reason, and changes nothing.
func TestJoinRefused(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, nil)
	stranger := c.Add(func(*skiff.Options) {}) // bootstraps a cluster of its own
	founder := c.Add(func(o *skiff.Options) { o.Peers = []string{"/ip4/10.0.0.99/tcp/9490"} })
	require.NoError(t, c.Node(stranger).WaitReady(clustertest.Context(t)))
	for _, test := range []struct {
		name, address string
		want          error
	}{
		{"nothing answers", "/ip4/10.0.0.77/tcp/9490", skiff.ErrUnreachable},
		{"another cluster", c.Addrs[stranger], skiff.ErrPeerRefused},
		{"about to found another cluster", c.Addrs[founder], skiff.ErrPeerRefused},
	} {
		t.Run(test.name, func(t *testing.T) {
			err := c.Node(0).Join(clustertest.Context(t), test.address)
			if !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
			c.WantMembers([]int{0}, nil)
		})
	}
	var option *skiff.OptionError
	if err := c.Node(0).Join(clustertest.Context(t), "nonsense"); !errors.As(err, &option) {
		t.Errorf("an invalid address: got %v, want an OptionError", err)
	}
}

// Joining a member again changes nothing. Two nodes can be added at the same time.
func TestJoinAgainAndAtOnce(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		a, b := c.Add(clustertest.Standby), c.Add(clustertest.Standby)

		errs := make(chan error)
		for range 3 {
			for _, i := range []int{a, b} {
				go func() { errs <- c.Node(0).Join(clustertest.Context(t), c.Addrs[i]) }()
			}
		}
		for range 6 {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
		c.WantMembers([]int{0, a, b}, nil)

		last := c.Node(0).Stats().LastIndex
		c.Join(a, b)
		if now := c.Node(0).Stats(); now.LastIndex > last+1 { // one entry for a barrier
			t.Errorf("joining again has written %d log entries, want at most 1", now.LastIndex-last)
		}
		c.WantMembers([]int{0, a, b}, nil)
	})
}

// If ctx is canceled before a new node has caught up, the node stays a nonvoter, and Join can be
// called again.
func TestInterruptedJoinContinues(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		i := c.Add(clustertest.Standby)
		c.Net.SetLinks(memnet.Link{Delay: time.Millisecond}) // catching up takes time, so cancel comes first
		ctx, cancel := context.WithCancel(clustertest.Context(t))
		events := c.Node(0).Subscribe(10, skiff.KindJoined)
		result := make(chan error)
		go func() { result <- c.Node(0).Join(ctx, c.Addrs[i]) }()
		clustertest.NextOf[skiff.Joined](t, events)
		cancel()
		if err := <-result; !errors.Is(err, context.Canceled) {
			t.Errorf("Join: got %v, want context.Canceled", err)
		}
		time.Sleep(time.Minute) // the leader must not promote the node by itself
		c.WantMembers([]int{0}, []int{i})
		c.Join(0, i)
		c.WantMembers([]int{0, i}, nil)
	})
}

// A member, including the leader, can be removed through any node, including itself. It notices its
// removal and does not disturb the other nodes.
func TestLeave(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		of   func(leader, follower, other int) (through, who int)
	}{
		{"a follower, through the leader", func(l, f, o int) (int, int) { return l, f }},
		{"a follower, through another one", func(l, f, o int) (int, int) { return o, f }},
		{"a follower, through itself", func(l, f, o int) (int, int) { return f, f }},
		{"the leader, through itself", func(l, f, o int) (int, int) { return l, l }},
		{"the leader, through a follower", func(l, f, o int) (int, int) { return f, l }},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, nil)
				leader := c.WaitLeader()
				follower := c.Follower()
				through, gone := test.of(leader, follower, 3-leader-follower)
				left := []int{(gone + 1) % 3, (gone + 2) % 3}
				c.Put(gone, "k")

				onGone := c.Node(gone).Subscribe(100, skiff.KindRemoved)
				onLeft := c.Node(left[0]).Subscribe(100, skiff.KindLeft)
				c.Leave(through, gone)
				c.WantRemoved(gone)
				clustertest.NextOf[skiff.Removed](t, onGone)
				if e := clustertest.NextOf[skiff.Left](t, onLeft); e.Peer != c.Addrs[gone] {
					t.Errorf("unexpected event %+v", e)
				}

				removed := c.Node(gone)
				c.Mu.Lock()
				c.Nodes[gone] = nil // it continues to run, and must not disturb the cluster
				c.Mu.Unlock()
				term := c.Node(c.WaitLeader()).Term()
				c.WantMembers(left, nil)
				c.WantEverywhere("k", c.Put(left[1], "k"))
				c.WantSameState()
				if now := c.Node(c.WaitLeader()).Term(); now != term {
					t.Errorf("the term went from %d to %d, want no election", term, now)
				}

				if err := c.Node(left[0]).Leave(clustertest.Context(t), c.Addrs[gone]); !errors.Is(err, skiff.ErrNotMember) {
					t.Errorf("removing it again: got %v, want ErrNotMember", err)
				}

				if err := removed.Stop(clustertest.Context(t)); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A removal that would cost the quorum is refused unless forced.
func TestLeaveRefused(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	t.Run("the only voter", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 1, nil)
			c.Join(0, c.Add(clustertest.Standby), skiff.AsNonvoter)
			for _, options := range [][]skiff.LeaveOption{nil, {skiff.ForceLeave}} {
				if err := c.Node(1).Leave(clustertest.Context(t), c.Addrs[0], options...); !errors.Is(err, skiff.ErrQuorum) {
					t.Errorf("with %v: got %v, want ErrQuorum", options, err)
				}
			}

			c.WantMembers([]int{0}, []int{1})
			c.Leave(0, 1) // it is not a voter
			c.WantMembers([]int{0}, nil)
		})
	})

	t.Run("one of two that are alive", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 3, nil)
			dead := c.Follower()
			c.StopAbruptly(dead)
			leader, alive := c.WaitLeader(), c.Follower()

			if err := c.Node(alive).Leave(clustertest.Context(t), c.Addrs[alive]); !errors.Is(err, skiff.ErrQuorum) {
				t.Errorf("Leave: got %v, want ErrQuorum", err)
			}
			c.WantMembers([]int{0, 1, 2}, nil)

			c.Leave(alive, dead)
			c.WantMembers([]int{leader, alive}, nil)
			c.WantEverywhere("k", c.Put(alive, "k"))
			c.Leave(alive, leader) // the remaining node is a majority of one
			c.WantMembers([]int{alive}, nil)
		})
	})

	t.Run("forced", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 3, nil)
			dead := c.Follower()
			c.StopAbruptly(dead)
			leader, alive := c.WaitLeader(), c.Follower()

			removed := make(chan error)
			go func() { removed <- c.Node(leader).Leave(clustertest.Context(t), c.Addrs[alive], skiff.ForceLeave) }()
			c.Start(dead) // only now is there a quorum
			require.NoError(t, <-removed)
			c.WantRemoved(alive)
			c.Stop(alive)
			c.WantMembers([]int{leader, dead}, nil)
		})
	})
}

// Leave fails on a node that was not started, because it cannot know whether it is a member.
func TestLeaveBeforeStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 2, nil)
		n := c.NewNode(0)
		for _, address := range c.Addrs {
			if err := n.Leave(clustertest.Context(t), address); !errors.Is(err, skiff.ErrNotRunning) {
				t.Errorf("%s: got %v, want ErrNotRunning", address, err)
			}
		}
	})
}

// A node that was removed while it was down notices that after its restart. It does not join again
// by itself, but can be added again.
func TestRemovedWhileStopped(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.HeartbeatTimeout = time.Second // prevents elections on a busy machine, see below
		})
		gone := c.Follower()
		c.Put(gone, "k")
		c.StopAbruptly(gone)
		through := c.WaitLeader()
		c.Leave(through, gone)
		left := []int{(gone + 1) % 3, (gone + 2) % 3}
		term := c.Node(through).Term()

		c.Start(gone)
		c.WantRemoved(gone)
		if now := c.Node(through).Term(); now != term {
			t.Errorf("the removed node caused an election: the term went from %d to %d", term, now)
		}
		c.Stop(gone)
		if err := c.NewNode(gone).Start(clustertest.Context(t)); !errors.Is(err, skiff.ErrNodeRemoved) {
			t.Errorf("started again: got %v, want ErrNodeRemoved", err)
		}
		value := c.Put(through, "k")

		c.Joiners[gone] = clustertest.Standby
		c.Start(gone)
		if _, err := c.Node(gone).DB().WithConsistency(skiff.StaleReads).Get([]byte("k"), nil); !errors.Is(err, skiff.ErrNotMember) {
			t.Errorf("waiting, it answers a stale read with %v, want ErrNotMember", err)
		}
		c.Join(left[0], gone)
		c.WantMembers([]int{0, 1, 2}, nil)
		c.WantEverywhere("k", value)
		c.StopAbruptly(gone)
		c.Start(gone)
		c.WaitReady()
		c.WantMembers([]int{0, 1, 2}, nil)
		c.WantSameState()

		// A removed node that is started with Join joins again.
		c.Leave(left[0], gone)
		c.WantRemoved(gone)
		c.Stop(gone)
		value = c.Put(left[0], "k")
		c.Joiners[gone] = func(o *skiff.Options) { o.Join = c.Addrs }
		c.Start(gone)
		c.WaitReady()
		c.Join(left[0], gone) // the node has joined by itself; this waits for its promotion
		c.WantMembers([]int{0, 1, 2}, nil)
		c.WantEverywhere("k", value)
		c.WantSameState()
	})
}

// A removed node without data is a new node.
func TestRemovedNodeReturnsWithoutData(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		gone := c.Follower()
		c.Leave(c.WaitLeader(), gone)
		c.WantRemoved(gone)
		c.Stop(gone)
		c.Wipe(gone)
		c.Joiners[gone] = func(o *skiff.Options) { o.Join = []string{c.Addrs[(gone+1)%3]} }
		c.Start(gone)
		c.WaitReady()
		c.WantEverywhere("k", c.Put(gone, "k"))
	})
}

// A node with LeaveOnStop joins again after its restart.
func TestLeaveOnStop(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 2, nil)
		value := c.Put(0, "k")
		i := c.Add(func(o *skiff.Options) { o.Join, o.LeaveOnStop = []string{c.Addrs[0], c.Addrs[1]}, true })

		for range 2 {
			c.WaitReady()
			c.WantEverywhere("k", value)
			value = c.Put(i, "k")

			told := c.Node(i).Subscribe(100, skiff.KindRemoved, skiff.KindWarning)
			c.Stop(i)
			if e := clustertest.NextOf[skiff.Removed](t, told); e.Node != c.Addrs[i] {
				t.Errorf("unexpected event %+v", e)
			}
			for e := range told.C {
				t.Errorf("unexpected additional event %#v", e)
			}

			c.WantMembers([]int{0, 1}, nil)
			c.Start(i)
		}

		c.WaitReady()
		c.WantEverywhere("k", value)
		c.StopAbruptly(i) // a kill does not remove the node
		c.WantMembersOf(0, 3)
	})
}

// A node with LeaveOnStop whose removal would cost the quorum stops anyway, and stays a member.
func TestLeaveOnStopRefused(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.LeaveOnStop = true })
		value := c.Put(0, "k")
		c.Stop(0)
		c.Start(0)
		c.WaitReady()
		c.WantEverywhere("k", value)
	})
}

// A node with LeaveOnStop that gets no reply still stops within a bounded time. It may or may not
// have been removed; either way it is a member again after a restart.
func TestLeaveOnStopOfIsolatedNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.RequestTimeout = time.Second })
		i := c.Add(func(o *skiff.Options) { o.Join, o.LeaveOnStop = c.Addrs[:3], true })
		c.WaitReady()
		c.Join(0, i)
		removed := c.Node(0).Subscribe(10, skiff.KindLeft)

		for _, answer := range []string{"lost", "none"} {
			own := c.Node(i).Subscribe(100, skiff.KindRemoved)
			if answer == "lost" { // the node is removed, and the reply is lost
				leader := c.WaitLeader()
				for leader == i {
					require.NoError(t, c.Node(0).TransferLeadership(clustertest.Context(t), c.Addrs[0]))
					leader = c.WaitLeader()
				}
				for j := range 3 {
					c.Net.Cut(c.Addrs[j], c.Addrs[i])
				}
			} else {
				c.Net.Partition(c.Addrs, c.Addrs[:3], c.Addrs[i:])
			}

			asked := time.Now()
			if err := c.Node(i).Stop(context.Background()); !errors.Is(err, skiff.ErrStillVoter) {
				t.Errorf("got %v, want ErrStillVoter", err)
			}
			if took := time.Since(asked); took > time.Minute {
				t.Errorf("Stop took %v, want at most 1m", took)
			}

			if answer == "lost" {
				clustertest.NextOf[skiff.Left](t, removed)
			}
			for range own.C {
				t.Error("the node emitted Removed without having received a reply")
			}

			c.Net.Heal()
			for range 2 { // the first start may fail with ErrNodeRemoved
				c.Start(i)
				err := c.Node(i).WaitReady(clustertest.Context(t))
				if err == nil { // ready, as far as the node knows
					err = c.Node(i).DB().Put([]byte("k"), nil, nil)
				}
				if err == nil {
					time.Sleep(time.Minute) // time for the node to learn of a removal
					err = c.Node(i).Err()
				}
				if !errors.Is(err, skiff.ErrNodeRemoved) {
					break
				}
				c.Stop(i)
			}

			c.WaitReady()
			c.WantEverywhere("k", c.Put(i, "k"))
		}
	})
}

// WaitFor waits until another node has applied everything acknowledged before the call.
func TestWaitFor(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader, f := c.WaitLeader(), c.Follower()
		other := 3 - leader - f
		for i, n := range []int{leader, f, other} {
			value := c.Put(n, fmt.Sprint("k", i))
			if err := c.Node(n).WaitFor(clustertest.Context(t), c.Addrs[f]); err != nil {
				t.Fatalf("on %d: %v", n, err)
			}
			got, err := c.Node(f).DB().WithConsistency(skiff.StaleReads).Get(fmt.Append(nil, "k", i), nil)
			if err != nil || string(got) != value {
				t.Errorf("it has %q, %v, want %q", got, err, value)
			}
		}
		if err := c.Node(f).WaitFor(clustertest.Context(t), "/ip4/10.0.0.77/tcp/9490"); !errors.Is(err, skiff.ErrNotMember) {
			t.Errorf("for a stranger: got %v, want ErrNotMember", err)
		}

		c.Net.Partition(c.Addrs, []string{c.Addrs[f]}, []string{c.Addrs[leader], c.Addrs[other]})
		value := c.Put(leader, "late")
		result := make(chan error)
		go func() { result <- c.Node(leader).WaitFor(clustertest.Context(t), c.Addrs[f]) }()
		stale := c.Node(f).DB().WithConsistency(skiff.StaleReads)
		if _, err := stale.Get([]byte("late"), nil); !errors.Is(err, leveldb.ErrNotFound) {
			t.Errorf("a stale read on the partitioned follower: got %v, want ErrNotFound", err)
		}
		select {
		case err := <-result:
			t.Errorf("WaitFor did not wait: %v", err)
		default:
		}
		c.Net.Heal()
		if err := <-result; err != nil {
			t.Error(err)
		}
		if got, err := stale.Get([]byte("late"), nil); err != nil || string(got) != value {
			t.Errorf("it has %q, %v, want %q", got, err, value)
		}
	})
}

// Join fails immediately on a node that is itself still waiting to be added to a cluster.
func TestJoinOnNodeThatWaits(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		waiting, err := skiff.New("/ip4/10.0.9.9/tcp/9490", skiff.Options{
			InMemory:  true,
			AwaitJoin: true,
			Transport: c.Net.Host("/ip4/10.0.9.9/tcp/9490"),
		})
		require.NoError(t, err)
		require.NoError(t, waiting.Start(clustertest.Context(t)))
		defer func() { require.NoError(t, waiting.Stop(clustertest.Context(t))) }()
		if err := waiting.Join(t.Context(), c.Addrs[0]); !errors.Is(err, skiff.ErrNotMember) {
			t.Errorf("Join through a waiting node: got %v, want ErrNotMember", err)
		}
		require.NoError(t, c.Node(0).Join(clustertest.Context(t), waiting.Address()))
	})
}
