package placement_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// leavingOnStop also sets the default timeouts, and a RequestTimeout that must not limit Stop.
var leavingOnStop = skifftest.WithOptions(func(_ int, o *skiff.Options) {
	o.LeaveOnStop, o.HeartbeatTimeout, o.RequestTimeout = true, 0, 4*time.Second
})

// threeStandbys are the numbers of the standbys, in a cluster that has three.
var threeStandbys = []int{firstStandby, firstStandby + 1, firstStandby + 2}

// voterStopTimeout is the time that Node.Run gives a voter with LeaveOnStop.
var voterStopTimeout = lifecycle.StopTimeout(true /* leaveOnStop */, false /* nonvoter */)

// stopTogether stops nodes as Node.Run does, and returns how long that took.
func (c withStandbys) stopTogether(nodes ...int) time.Duration {
	began := time.Now()
	ctx, cancel := context.WithTimeout(c.t.Context(), voterStopTimeout)
	defer cancel()

	var stops sync.WaitGroup
	for _, i := range nodes {
		node := c.Node(i)
		stops.Go(func() {
			if err := node.Stop(ctx); errors.Is(err, skiff.ErrStillVoter) {
				c.t.Logf("stop node %d: %v", i, err)
			} else if err != nil {
				c.t.Errorf("stop node %d: %v", i, err)
			}
		})
	}
	stops.Wait()
	return time.Since(began)
}

// stopWithin stops a node with a timeout.
func (c withStandbys) stopWithin(i int, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	return c.Node(i).Stop(ctx)
}

// stall makes the next sync of a node's log take d.
func (c withStandbys) stall(i int, d time.Duration) {
	c.SlowDisk(i, d)
	time.AfterFunc(d/2, func() { c.HealDisk(i) })
}

// keepWriting puts ten keys a second, until stop is called.
func (c withStandbys) keepWriting() (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	db := c.Client().WithContext(ctx)
	var writer sync.WaitGroup
	writer.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			_ = db.Put([]byte("load"), nil, nil)
		}
	})
	return func() { cancel(); writer.Wait() }
}

func (c withStandbys) wantQuorumAt(i int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 30*time.Second)
	defer cancel()
	require.NoError(c.t, c.DB(i).WithContext(ctx).Put([]byte("k"), nil, nil))
}

func TestLastVoterWaitsForStalledStandbys(t *testing.T) {
	testLeave(t, 3, func(t *testing.T, c withStandbys) {
		for _, i := range threeStandbys {
			c.stall(i, 6*time.Second)
		}
		c.stopTogether(c.leader, c.x, c.y)
		c.wantQuorumAt(firstStandby)
	}, leavingOnStop)
}

// The stalled standbys cannot store the term of the last voter, so its heartbeats fail.
func TestLastVoterWaitsForStandbysThatMissHeartbeats(t *testing.T) {
	testLeave(t, 3, func(t *testing.T, c withStandbys) {
		for _, i := range threeStandbys {
			c.stall(i, 7*time.Second)
		}
		require.NoError(t, c.DB(c.leader).Put([]byte("k"), nil, nil))
		require.NoError(t, c.Node(c.leader).TransferLeadership(t.Context(), c.Address(c.x)))
		oldLeader := c.leader
		c.leader = c.x
		require.NoError(t, c.leave(oldLeader, skiff.ForceLeave))
		require.NoError(t, c.leave(c.y, skiff.ForceLeave))
		time.Sleep(2 * time.Second)

		c.stopTogether(c.leader)

		c.wantQuorumAt(firstStandby)
	}, leavingOnStop)
}

// With syncs of 400 ms, a standby lags by about the second that a removal waits for it. With 700 ms,
// it is never in time.
func TestVotesPassToLaggingStandbys(t *testing.T) {
	testmode.OnlyFull(t)
	for _, sync := range []time.Duration{400 * time.Millisecond, 700 * time.Millisecond} {
		t.Run(sync.String(), func(t *testing.T) {
			testLeave(t, 3, func(t *testing.T, c withStandbys) {
				for _, i := range threeStandbys {
					c.SlowDisk(i, sync)
					defer c.HealDisk(i)
				}
				defer c.keepWriting()()
				time.Sleep(time.Second)

				c.stopTogether(c.leader, c.x, c.y)
				c.wantQuorumAt(firstStandby)
			}, leavingOnStop)
		})
	}
}

func TestFollowerBesideLostVoterWaitsForStalledStandby(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.Kill(c.y)
		c.stall(firstStandby, 4*time.Second)
		c.stopTogether(c.x)
		c.wantVoters(c.leader, firstStandby)
	}, leavingOnStop)
}

// The voter keeps its vote and stores no intent to leave, so its restart restores the quorum.
func TestStoppingVoterGivesUpOnHungStandby(t *testing.T) {
	for name, leads := range map[string]bool{"last voter": true, "follower beside a lost voter": false} {
		t.Run(name, func(t *testing.T) {
			testLeave(t, 1, func(t *testing.T, c withStandbys) {
				stopping := c.x
				c.Kill(c.y)
				if leads {
					stopping = c.leader
					require.NoError(t, c.leave(c.y, skiff.ForceLeave))
					require.NoError(t, c.leave(c.x, skiff.ForceLeave))
				}
				c.Settle(firstStandby) // it lacks no write when it hangs
				c.SlowDisk(firstStandby, time.Minute)
				defer c.HealDisk(firstStandby)
				warnings := c.Node(stopping).Subscribe(16, skiff.KindWarning)

				c.stopTogether(stopping)

				if err := clustertest.NextOf[skiff.Warning](t, warnings).Err; !errors.Is(err, skiff.ErrQuorum) {
					t.Errorf("got the warning %q, want ErrQuorum, which clears the intent", err)
				}
				if votes := c.votes(); slices.Contains(votes, firstStandby) {
					t.Errorf("the voters are %v, want the hung standby not among them", votes)
				}
			}, leavingOnStop)
		})
	}
}

// The refusal comes before the voter has stored the barrier, so the standby has all of the voter's log.
func TestStalledLastVoterKeepsItsVoteFromHungStandby(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		require.NoError(t, c.leave(c.y, skiff.ForceLeave))
		require.NoError(t, c.leave(c.x, skiff.ForceLeave))
		time.Sleep(time.Second) // the standby lacks no entry when it hangs
		c.SlowDisk(firstStandby, time.Hour)
		defer c.HealDisk(firstStandby)
		c.stall(c.leader, 3*time.Second)

		c.Stop(c.leader)
		c.Restart(c.leader)

		c.wantQuorumAt(c.leader)
	}, leavingOnStop)
}

// The standby gets a vote, because it has stored the first barrier. The quorum must not depend on it.
func TestVoterStaysIfLaggingSuccessorHangs(t *testing.T) {
	testmode.OnlyFull(t)
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.Kill(c.y)
		time.Sleep(3 * time.Second)
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		c.SlowDisk(firstStandby, 2500*time.Millisecond)
		defer c.HealDisk(firstStandby)
		time.AfterFunc(4*time.Second, func() { c.SlowDisk(firstStandby, time.Hour) }) // the third sync
		defer c.keepWriting()()

		c.Stop(c.x)
		c.wantPlaced("demote", c.y)
		c.wantPlaced("promote", firstStandby)
		c.Restart(c.x)

		c.wantQuorumAt(c.leader)
	}, leavingOnStop)
}

func TestLastVoterDoesNotWaitForStoppingStandbys(t *testing.T) {
	testLeave(t, 3, func(t *testing.T, c withStandbys) {
		if took := c.stopTogether(c.Members()...); took > 2*time.Second {
			t.Errorf("all nodes have stopped after %v, want at most 2s", took)
		}
	}, leavingOnStop)
}

// A voter whose disk has just hung is not called stalled yet. Without the standby, nothing would commit.
func TestStoppingVoterWaitsForStandbyBesideHungVoter(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.SlowDisk(c.y, 10*time.Minute)
		defer c.HealDisk(c.y)
		c.SlowDisk(firstStandby, 1500*time.Millisecond)
		time.AfterFunc(time.Second, func() { c.HealDisk(firstStandby) })

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.NoError(t, c.Node(c.x).Stop(ctx))

		c.wantVoters(c.leader, firstStandby)
	}, leavingOnStop)
}

// One sync of another voter is slow, so the leader may demote that voter. Whenever the time of Stop
// ends, the cluster must keep its quorum, as it would after a crash.
func TestStopThatRunsOutOfTimeKeepsTheQuorum(t *testing.T) {
	step := testmode.Sample(3*time.Second, 200*time.Millisecond)
	for timeout := time.Second; timeout <= 7*time.Second; timeout += step {
		t.Run(timeout.String(), func(t *testing.T) {
			testLeave(t, 1, func(t *testing.T, c withStandbys) {
				c.SetLinks(skifftest.Link{Delay: 50 * time.Millisecond})
				c.stall(c.y, 6*time.Second)

				t.Logf("Stop returns %v", c.stopWithin(c.x, timeout))

				c.wantQuorumAt(c.leader)
			}, leavingOnStop)
		})
	}
}

// Of 3 s, 2.25 s are for leaving, and the leader needs one of them to find that a voter is slow.
func TestStopThatHasLittleTimeDemotesNobody(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.stall(c.y, 6*time.Second)

		require.NoError(t, c.stopWithin(c.x, 3*time.Second))

		c.wantPlaced("promote", firstStandby)
		c.wantVoters(c.leader, c.y, firstStandby)
	}, leavingOnStop)
}

// A canceled Stop gives no notice, so only the speed of the promotion keeps the quorum.
func TestStopThatIsCanceledAfterCommittedDemotionKeepsTheQuorum(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.SetLinks(skifftest.Link{Delay: 50 * time.Millisecond})
		c.stall(c.y, 6*time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		stopped := make(chan error, 1)
		go func() { stopped <- c.Node(c.x).Stop(ctx) }()
		c.wantPlaced("demote", c.y)
		cancel()
		t.Logf("Stop returns %v", <-stopped)

		c.wantQuorumAt(c.leader)
	}, leavingOnStop)
}
