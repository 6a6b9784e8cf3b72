package membership_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// All members have LeaveOnStop and are stopped at once, as when a deployment is torn down. Not all
// of them can leave, but each must stop quickly, because container runtimes kill a process after 10
// s.
func TestAllNodesStopAtOnceWithLeaveOnStop(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, size := range []int{2, 3, 5} {
		for round := range 2 {
			t.Run(fmt.Sprint(size, " members ", round), func(t *testing.T) {
				t.Parallel()
				clustertest.Bubble(t, func(t *testing.T) {
					c := clustertest.New(t, size, func(o *skiff.Options) {
						o.HeartbeatTimeout, o.LeaveOnStop = 500*time.Millisecond, true
					})
					value := c.Put(0, "k")

					var stops sync.WaitGroup
					for i := range size {
						stops.Go(func() {
							time.Sleep(time.Duration(i*round) * 40 * time.Millisecond)
							begun := time.Now()
							ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
							defer cancel()
							c.StopWith(i, ctx)
							if took := time.Since(begun); took > 3*time.Second {
								t.Errorf("node %d has stopped after %v, want at most 3s", i, took)
							}
						})
					}
					stops.Wait()

					// The nodes that have left join again, and no data is lost.
					for i := range size {
						c.Start(i)
					}
					for i := range size { // the first start may fail with ErrNodeRemoved
						if err := c.Node(i).WaitReady(clustertest.Context(t)); errors.Is(err, skiff.ErrNodeRemoved) {
							c.Stop(i)
							c.Start(i)
						}
					}

					c.WantOneCluster()
					c.WantEverywhere("k", value)
					if term := c.Node(0).Term(); term > 20 {
						t.Errorf("the term is %d, want at most 20: too many leadership transfers", term)
					}
				})
			})
		}
	}
}

// weakenFollowers starts a cluster with LeaveOnStop, and weakens all followers.
func weakenFollowers(t *testing.T, size int) (c *clustertest.Cluster, leader int, followers []int) {
	c = clustertest.New(t, size, func(o *skiff.Options) { o.LeaveOnStop = true })
	leader = c.WaitLeader()
	for i := range size {
		if i != leader {
			require.NoError(t, c.Node(i).Weaken(clustertest.Context(t), forever))
			followers = append(followers, i)
		}
	}
	return c, leader, followers
}

// A leader that stopped as one of two voters would take the quorum with it.
func TestLeaveOnStopBesideWeakenedVoters(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 3} {
		t.Run(fmt.Sprint(size, " voters"), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c, leader, followers := weakenFollowers(t, size)

				c.Stop(leader)

				c.WantMembers(followers, nil)
				c.Put(followers[0], "k")
			})
		})
	}
}

func TestLeaderEndsNoWeakeningWithoutNeed(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, act := range map[string]func(c *clustertest.Cluster, leader, other int){
		"it leaves, but does not stop": func(c *clustertest.Cluster, leader, _ int) {
			ctx, cancel := context.WithTimeout(c.T.Context(), time.Second)
			defer cancel()
			_ = c.Node(leader).Leave(ctx, c.Addrs[leader]) // it finds no successor
		},
		"the other voters have no quorum": func(c *clustertest.Cluster, leader, other int) {
			c.StopAbruptly(other)
			c.Stop(leader)
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c, leader, followers := weakenFollowers(t, 3)

				act(c, leader, followers[1])

				if got := c.Node(followers[0]).State(); got != skiff.StateWeakened {
					t.Errorf("the follower is %s, want it weakened", got)
				}
			})
		})
	}
}

// startWithLeaveOnStop starts three voters with LeaveOnStop and a HeartbeatTimeout of one second.
func startWithLeaveOnStop(t *testing.T) (c *clustertest.Cluster, leader, a, b int) {
	c = clustertest.New(t, 3, func(o *skiff.Options) {
		o.LeaveOnStop = true
		o.Timing = skiff.Timing{HeartbeatTimeout: time.Second}
	})
	leader = c.WaitLeader()
	return c, leader, (leader + 1) % 3, (leader + 2) % 3
}

// A new leader may need longer than one HeartbeatTimeout to connect to a distant voter.
func TestLeaveOnStopWaitsForSuccessorToConnect(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, a, b := startWithLeaveOnStop(t)
		far := memnet.Link{Delay: 180 * time.Millisecond} // a dial and a heartbeat take three round trips
		for from, to := range map[int]int{a: b, b: a} {
			c.Net.SetLink(c.Addrs[from], c.Addrs[to], far)
			c.Net.Reset(c.Addrs[from], c.Addrs[to]) // the connections of the first election
		}

		c.Stop(leader)

		c.WantMembers([]int{min(a, b), max(a, b)}, nil)
	})
}

// If no member could change a refusal, the node does not ask again, and stores no intent to leave.
func TestRefusedLeaveOnStop(t *testing.T) {
	t.Parallel()
	for name, leads := range map[string]bool{"leader": true, "follower": false} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c, leader, stopping, down := startWithLeaveOnStop(t)
				if leads {
					stopping = leader
				}
				c.StopAbruptly(down)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()

				began := time.Now()
				c.StopWith(stopping, ctx)

				if took := time.Since(began); took >= 2*time.Second {
					t.Errorf("Stop took %v, want one attempt, which takes the HeartbeatTimeout of 1s", took)
				}
				if identity := c.Identity(stopping); strings.Contains(identity, datadir.Leaving) {
					t.Errorf("got the identity %s, want no intent to leave", identity)
				}
			})
		})
	}
}

// signaled returns a context that is done, like the one of a program that has got SIGTERM.
func signaled(t *testing.T) context.Context {
	ctx, signal := context.WithCancel(t.Context())
	signal()
	return ctx
}

func TestStopAfterSignalLeaves(t *testing.T) {
	t.Parallel()
	for name, leads := range map[string]bool{"leader": true, "follower": false} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c, leader, follower, other := startWithLeaveOnStop(t)
				stopping, remaining := follower, leader
				if leads {
					stopping, remaining = leader, follower
				}

				require.NoError(t, c.Node(stopping).Stop(signaled(t)))

				c.Forget(stopping)
				c.WantMembers([]int{remaining, other}, nil)
			})
		})
	}
}

func TestStopAfterSignalTriesForThreeSeconds(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.LeaveOnStop = true
			o.Timing = skiff.Timing{HeartbeatTimeout: 2 * time.Second} // the node notices nothing for 3 s
		})
		follower := (c.WaitLeader() + 1) % 3
		c.Isolate(follower)

		began := time.Now()
		err := c.Node(follower).Stop(signaled(t))

		if !errors.Is(err, skiff.ErrStillVoter) {
			t.Errorf("got %v, want ErrStillVoter", err)
		}
		if took := time.Since(began); took < 3*time.Second || took > 4*time.Second {
			t.Errorf("Stop took %v, want 3s", took)
		}
	})
}

func TestStopReportsTheVoteThatStays(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, follower, down := startWithLeaveOnStop(t)
		c.StopAbruptly(down)

		err := c.Node(follower).Stop(t.Context())

		if !errors.Is(err, skiff.ErrStillVoter) || !errors.Is(err, skiff.ErrQuorum) {
			t.Errorf("got %v, want ErrStillVoter with the cause ErrQuorum", err)
		}
		if members := c.Node(leader).Stats().Peers; len(members) != 3 {
			t.Errorf("the members are %v, want all three", members)
		}
	})
}

func TestLastVoterAndNonvoterStopWithoutError(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.LeaveOnStop = true })
		nonvoter := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter, o.LeaveOnStop = c.Addrs[:1], true, true })
		c.WaitReady()

		require.NoError(t, c.Node(0).Stop(signaled(t)))
		require.NoError(t, c.Node(nonvoter).Stop(signaled(t))) // it finds no leader
	})
}

// The network stays up, so the node could leave.
func TestSimulatedCrashDoesNotLeave(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, follower, _ := startWithLeaveOnStop(t)

		c.StopAbruptly(follower)

		if members := c.Node(leader).Stats().Peers; len(members) != 3 {
			t.Errorf("the members are %v, want all three", members)
		}
	})
}
