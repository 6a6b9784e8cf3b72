package placement_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// The first voter leaves safely, because two others are in sync. The second has no standby to wait
// for, but the quorum would depend on the first one's successor.
func TestNextVoterDoesNotRelyOnHungSuccessor(t *testing.T) {
	testLeave(t, 1, func(t *testing.T, c withStandbys) {
		c.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond})
		left := make(chan error, 1)
		go func() { left <- c.leave(c.x) }()
		hangAtPromotion(c, map[int]condition{firstStandby: hungAtPromotion}, func() bool { return len(left) > 0 })
		require.NoError(t, <-left)
		c.wantVoters(c.leader, c.y, firstStandby)

		c.Stop(c.y)
		c.Restart(c.y)

		c.wantQuorumAt(c.y)
	}, leavingOnStop)
}

// The policy goes from five voters to three, and prefers those with low addresses. Their disks hang,
// which it has not noticed yet.
func TestPolicyDemotesNoVoterBesideHungOnes(t *testing.T) {
	testmode.OnlyFull(t)
	testLeave(t, 2, func(t *testing.T, c withStandbys) {
		setPlacement(t, c.Cluster, skiff.Placement{Voters: 5, ReplaceAfter: 2 * time.Second})
		for len(c.votes()) < 5 {
			time.Sleep(time.Second)
		}
		followers := slices.DeleteFunc(c.votes(), func(i int) bool { return i == c.leader })
		time.Sleep(time.Minute)

		c.SlowDisk(followers[0], time.Hour)
		c.SlowDisk(followers[1], time.Hour)
		setPlacement(t, c.Cluster, skiff.Placement{Voters: 3, ReplaceAfter: 4 * time.Second})
		time.Sleep(3 * time.Minute)

		c.wantQuorumAt(c.leader)
	}, leavingOnStop)
}

// The other voters need longer to store the leader's last entry than the call may take.
func TestLeaderThatTimesOutInItsHandoverSaysSo(t *testing.T) {
	testLeave(t, 0, func(t *testing.T, c withStandbys) {
		c.stall(c.x, time.Second)
		c.stall(c.y, time.Second)
		impatient, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		_ = c.DB(c.leader).WithContext(impatient).Put([]byte("k"), nil, nil) // only the leader stores it

		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		err := c.Node(c.leader).Leave(ctx, c.Address(c.leader))

		if !errors.Is(err, skiff.ErrNoLeader) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want ErrNoLeader and context.DeadlineExceeded", err)
		}
	}, leavingOnStop)
}

// fallBehind lets x miss two writes, so that its log ends before those of the other members.
func (c withStandbys) fallBehind(d time.Duration) {
	c.stall(c.x, d)
	for range 2 {
		require.NoError(c.t, c.DB(c.leader).Put([]byte("k"), nil, nil))
	}
	c.Settle(firstStandby)
}

// A member that hung before the stop has all that the stopping voter has, and more.
func TestLaggingVoterTakesNoHungMemberForInSync(t *testing.T) {
	testmode.OnlyFull(t)
	t.Run("voter", func(t *testing.T) {
		testLeave(t, 1, func(t *testing.T, c withStandbys) {
			c.fallBehind(8 * time.Second)
			c.SlowDisk(c.y, time.Hour)

			c.Stop(c.x)
			c.Restart(c.x)

			c.wantQuorumAt(c.leader)
		}, leavingOnStop)
	})

	t.Run("standby", func(t *testing.T) {
		testLeave(t, 1, func(t *testing.T, c withStandbys) {
			c.fallBehind(5 * time.Second)
			c.SlowDisk(firstStandby, time.Hour)
			c.Kill(c.y)

			c.Stop(c.x)
			c.Restart(c.y)

			c.wantQuorumAt(c.leader)
		}, leavingOnStop)
	})
}
