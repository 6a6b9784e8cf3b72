package placement_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// firstStandby is the number of the first node that withStandbys adds.
const firstStandby = 3

// withStandbys is a cluster of the voters leader, x and y. Its policy is too patient to replace a
// voter by itself, so each change of the voters comes from a removal.
type withStandbys struct {
	*skifftest.Cluster
	t            *testing.T
	leader, x, y int
	events       *skiff.Subscription // the leader's
}

func testLeave(t *testing.T, standbys int, test func(t *testing.T, c withStandbys), options ...skifftest.Option) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3, options...)
		setPlacement(t, c, skiff.Placement{Voters: 3, ReplaceAfter: time.Hour})
		for range standbys {
			c.Add()
		}
		leader := c.WaitLeader()
		events := c.Node(leader).Subscribe(64, skiff.KindPlaced, skiff.KindWarning)
		defer events.Close()
		test(t, withStandbys{c, t, leader, (leader + 1) % 3, (leader + 2) % 3, events})
	})
}

// leave removes a member. No removal may wait for a slow or lost node.
func (c withStandbys) leave(i int, options ...skiff.LeaveOption) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	return c.Node(c.leader).Leave(ctx, c.Address(i), options...)
}

// votes returns the numbers of the voters in the leader's latest configuration.
func (c withStandbys) votes() []int {
	members := c.Node(c.leader).Stats().Peers
	return slices.DeleteFunc(c.Members(), func(i int) bool {
		return !slices.ContainsFunc(members, func(m skiff.Member) bool { return m.Voter && m.Address == c.Address(i) })
	})
}

// wantVoters checks the voters, and that they commit a write.
func (c withStandbys) wantVoters(want ...int) {
	c.t.Helper()
	slices.Sort(want)
	if !slices.Equal(c.votes(), want) {
		c.t.Errorf("the voters are %v, want %v", c.votes(), want)
	}
	require.NoError(c.t, c.DB(c.leader).Put([]byte("k"), nil, nil))
}

func (c withStandbys) wantPlaced(change string, i int) {
	c.t.Helper()
	if e := clustertest.NextOf[skiff.Placed](c.t, c.events); e.Change != change || e.Peer != c.Address(i) {
		c.t.Errorf("got %+v, want %s of node %d", e, change, i)
	}
}

func awaitWarning(t *testing.T, events *skiff.Subscription, text string) {
	t.Helper()
	for !strings.Contains(clustertest.NextOf[skiff.Warning](t, events).Err.Error(), text) {
		continue
	}
}

func TestLeavingVotersPassOnTheirVotes(t *testing.T) {
	testLeave(t, 3, func(t *testing.T, c withStandbys) {
		require.NoError(t, c.leave(c.x))
		c.wantPlaced("promote", firstStandby)
		require.NoError(t, c.leave(c.y))
		require.NoError(t, c.leave(c.leader))
		c.leader = c.WaitLeader()
		c.wantVoters(3, 4, 5)
	})
}

// A stopping voter has only seconds to leave, so it must not queue behind the standbys of a scale-down.
func TestVoterLeavesAheadOfStandbys(t *testing.T) {
	testmode.OnlyFull(t)
	const leavingStandbys = 16
	testLeave(t, 1+leavingStandbys, func(t *testing.T, c withStandbys) {
		c.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond})
		var removals errgroup.Group
		var removed atomic.Int32
		for i := range leavingStandbys {
			removals.Go(func() error {
				defer removed.Add(1)
				return c.leave(firstStandby + 1 + i)
			})
		}
		synctest.Wait() // their requests are queued

		require.NoError(t, c.leave(c.x))

		// About one standby is removed before each of the voter's steps, and one after the last.
		if n, most := int(removed.Load()), leavingStandbys/2; n > most {
			t.Errorf("%d standbys were removed before the voter, want at most %d", n, most)
		}
		require.NoError(t, removals.Wait())
		c.wantVoters(c.leader, c.y, firstStandby)
	})
}

// Under these writes, the first standby is in time for a barrier as a standby, and late for the next
// one as a voter. Which barrier it misses first depends on when the removal begins.
func TestLeaveGivesUpOnStandbyThatIsSometimesLate(t *testing.T) {
	testmode.OnlyFull(t)
	for after := time.Second; after < 1400*time.Millisecond; after += 50 * time.Millisecond {
		t.Run(after.String(), func(t *testing.T) {
			testLeave(t, 2, func(t *testing.T, c withStandbys) {
				c.SetLinks(skifftest.Link{Delay: time.Millisecond})
				c.SlowDisk(firstStandby, 350*time.Millisecond)
				defer c.HealDisk(firstStandby)
				defer c.keepWriting()()
				time.Sleep(after)

				require.NoError(t, c.leave(c.x))

				if votes := c.votes(); len(votes) != 3 {
					t.Errorf("the voters are %v, want three", votes)
				}
			}, leavingOnStop)
		})
	}
}

func TestLeaveReplacesLostVoterFirst(t *testing.T) {
	testLeave(t, 3, func(t *testing.T, c withStandbys) {
		c.SlowDisk(firstStandby, 20*time.Second)
		defer c.HealDisk(firstStandby)
		c.Kill(c.y)
		require.NoError(t, c.leave(c.x))
		c.wantPlaced("demote", c.y)
		c.wantPlaced("promote", 4)
		c.wantVoters(c.leader, 4, 5)
	})
}

// The leader waits a second for the dead voter. That second does not count against the standby.
func TestLeaveBesideDeadVoterWaitsForStandby(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.Kill(c.y)
		c.stall(firstStandby, 1500*time.Millisecond)

		require.NoError(t, c.leave(c.x))

		c.wantVoters(c.leader, firstStandby)
	}, leavingOnStop)
}

// The latest heartbeat to y has failed when x leaves, but y is back a moment later.
func TestLeaveDemotesNoVoterForOneHeartbeat(t *testing.T) {
	testLeave(t, 2, func(t *testing.T, c withStandbys) {
		c.Shield(c.y) // resets the leader's connections
		time.Sleep(30 * time.Millisecond)
		time.AfterFunc(10*time.Millisecond, c.Heal)
		require.NoError(t, c.leave(c.x))
		c.wantPlaced("promote", firstStandby)
		c.wantVoters(c.leader, c.y, firstStandby)
	})
}

// Of two voters, the follower's disk hangs. Nothing commits, except for its removal.
func TestVoterWithHungDiskCanLeave(t *testing.T) {
	for name, options := range map[string][]skiff.LeaveOption{"plain": nil, "forced": {skiff.ForceLeave}} {
		t.Run(name, func(t *testing.T) {
			testLeave(t, 1, func(t *testing.T, c withStandbys) {
				c.Kill(c.y)
				c.Remove(c.y)
				c.SlowDisk(c.x, time.Minute)
				defer c.HealDisk(c.x)
				require.NoError(t, c.leave(c.x, options...))
				c.wantVoters(c.leader)
			})
		})
	}
}

// The quorum never depends on a standby while a lost voter still counts.
func TestSuccessorDiesAtItsPromotion(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond})
		c.Kill(c.y)
		left := make(chan error)
		go func() { left <- c.leave(c.x) }()
		for ctx := clustertest.Context(t); !slices.Contains(c.votes(), firstStandby) && ctx.Err() == nil; {
			time.Sleep(time.Millisecond)
		}
		c.Kill(firstStandby)
		if err := <-left; !errors.Is(err, skiff.ErrQuorum) {
			t.Errorf("got %v, want ErrQuorum", err)
		}
		c.wantVoters(c.leader, c.x, firstStandby)
	})
}

// A successor with a hung disk acknowledges heartbeats, and has stored the barrier of its check.
func TestSuccessorHangsAtItsPromotion(t *testing.T) {
	testmode.OnlyFull(t)
	leaveAndHang := func(c withStandbys) error {
		left := make(chan error, 1)
		go func() { left <- c.Node(c.leader).Leave(clustertest.Context(c.t), c.Address(c.x)) }()
		for !slices.Contains(c.votes(), firstStandby) && len(left) == 0 {
			time.Sleep(time.Millisecond)
		}
		c.SlowDisk(firstStandby, 10*time.Minute)
		return <-left
	}

	t.Run("the demoted voter returns", func(t *testing.T) {
		testLeave(t, 1, func(t *testing.T, c withStandbys) {
			defer c.HealDisk(firstStandby)
			c.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond})
			c.SlowDisk(c.y, 2500*time.Millisecond)
			time.AfterFunc(time.Second, func() { c.HealDisk(c.y) })

			require.NoError(t, leaveAndHang(c))

			c.wantPlaced("demote", c.y)
			c.wantVoters(c.leader, c.y)
		}, leavingOnStop)
	})

	t.Run("the demoted voter is dead", func(t *testing.T) {
		testLeave(t, 1, func(t *testing.T, c withStandbys) {
			defer c.HealDisk(firstStandby)
			c.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond})
			c.Kill(c.y)
			if err := leaveAndHang(c); !errors.Is(err, skiff.ErrQuorum) {
				t.Errorf("got %v, want ErrQuorum", err)
			}
			c.wantVoters(c.leader, c.x, firstStandby)
		}, leavingOnStop)
	})
}

func TestLeaveWithSlowStandbysWarns(t *testing.T) {
	testLeave(t, 2, func(t *testing.T, c withStandbys) {
		for _, i := range []int{3, 4} {
			c.SlowDisk(i, 1200*time.Millisecond)
			defer c.HealDisk(i)
		}
		require.NoError(t, c.leave(c.x))
		awaitWarning(t, c.events, "without a successor: the number of voters is now 2")
		require.NoError(t, c.leave(c.y))
		awaitWarning(t, c.events, "without a successor: the number of voters is now 1")
		c.wantVoters(c.leader)
	})
}

// A voter with a hung disk acknowledges heartbeats, but the quorum cannot count on it.
func TestNoPromotionBesideHungVoter(t *testing.T) {
	t.Run("it leaves", func(t *testing.T) {
		testLeave(t, 1, func(t *testing.T, c withStandbys) {
			c.SlowDisk(c.x, time.Minute)
			defer c.HealDisk(c.x)
			require.NoError(t, c.leave(c.x))
			awaitWarning(t, c.events, "because the voter was slow")
			c.wantVoters(c.leader, c.y)
		})
	})
	t.Run("another leaves", func(t *testing.T) {
		testLeave(t, 2, func(t *testing.T, c withStandbys) {
			c.SlowDisk(c.y, time.Minute)
			defer c.HealDisk(c.y)
			require.NoError(t, c.leave(c.x))
			c.wantPlaced("demote", c.y)
			c.wantVoters(c.leader, 3, 4)
		})
	})
}

// The voter waits for the remaining quorum, and then passes its vote on.
func TestLeaveDuringStalledCommits(t *testing.T) {
	testmode.OnlyFull(t)
	stallCommits := func(c withStandbys) {
		for _, i := range []int{c.x, c.y} {
			c.SlowDisk(i, 2200*time.Millisecond)
			time.AfterFunc(time.Second, func() { c.HealDisk(i) })
		}
	}

	t.Run("leave", func(t *testing.T) {
		testLeave(t, 3, func(t *testing.T, c withStandbys) {
			stallCommits(c)
			require.NoError(t, c.leave(c.x))
			c.wantVoters(c.leader, c.y, firstStandby)
		})
	})
	t.Run("stop", func(t *testing.T) {
		testLeave(t, 3, func(t *testing.T, c withStandbys) {
			c.Kill(c.x)
			require.NoError(t, c.RestartWith(c.x, func(o *skiff.Options) { o.LeaveOnStop = true }))
			c.WaitReady()

			stallCommits(c)
			c.Stop(c.x)
			c.wantVoters(c.leader, c.y, firstStandby)
		})
	})
}

func TestLeaveIsQuickWithLongTimeouts(t *testing.T) {
	patient := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = 10 * time.Second })
	testLeave(t, 2, func(t *testing.T, c withStandbys) {
		c.SlowDisk(firstStandby, time.Minute)
		defer c.HealDisk(firstStandby)
		require.NoError(t, c.leave(c.x))
		c.Kill(c.y)
		require.NoError(t, c.leave(c.y))
		c.wantVoters(c.leader, 4)
	}, patient)
}

func TestLeaveIsRefusedWithLostVoterAndHungStandby(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.Kill(c.y)
		c.SlowDisk(firstStandby, time.Minute)
		defer c.HealDisk(firstStandby)
		if err := c.leave(c.x); !errors.Is(err, skiff.ErrQuorum) {
			t.Errorf("got %v, want ErrQuorum", err)
		}
		c.wantVoters(0, 1, 2)
	})
}

func TestInitialPlacementIsStoredOnce(t *testing.T) {
	testmode.OnlyFull(t)
	for name, later := range map[string]skiff.Placement{"changed": {Voters: 5}, "cleared": {}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Placement.Voters = 3 }))
				if added := c.Add(); slices.Contains(voters(t, c), added) {
					t.Error("the fourth member votes")
				}
				setPlacement(t, c, later)
				wantPolicyAfterRestart(t, c, later.Voters)
			})
		})
	}
}

// A node that has not applied the operator's change yet must not overwrite it when it leads.
func TestInitialPlacementYieldsToClearedPolicy(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var initial skiff.Placement
		c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Placement = initial }))
		setPlacement(t, c, skiff.Placement{})
		initial.Voters = 3
		wantPolicyAfterRestart(t, c, 0)
	})
}

// wantPolicyAfterRestart crashes all nodes, which then replay their logs.
func wantPolicyAfterRestart(t *testing.T, c *skifftest.Cluster, wantVoters int) {
	t.Helper()
	for _, step := range []func(int){c.Kill, c.Restart} {
		for _, i := range c.Members() {
			step(i)
		}
	}
	c.WaitReady()
	time.Sleep(time.Second) // nothing may happen
	if got, err := c.Client().Cluster().Placement(t.Context()); err != nil || got.Voters != wantVoters {
		t.Errorf("the policy is %+v, %v; want %d voters", got, err, wantVoters)
	}
}

func TestInvalidInitialPlacement(t *testing.T) {
	_, err := skiff.New("127.0.0.1:9490", skiff.Options{InMemory: true, Placement: skiff.Placement{Survive: skiff.SurviveZone}})
	clustertest.WantOptionError(t, err, "Placement")
}
