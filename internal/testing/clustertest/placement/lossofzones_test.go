package placement_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Regression tests for the placement policy.

// When two of three members remain, both stay voters, so that no acknowledged write is on only one
// disk. Members with LeaveOnStop regain their votes before the next member is stopped.
func TestFewMembersKeepTheirVotes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.LeaveOnStop = true }))
		setPlacement(t, c, skiff.Placement{Voters: 3, ReplaceAfter: 10 * time.Second})
		awaitPlacement(t, c, false)
		for _, i := range c.Members() {
			c.Stop(i)
			time.Sleep(time.Minute)
			if now := voters(t, c); len(now) != 2 {
				t.Errorf("without %d, the voters are %v, want exactly 2", i, now)
			}
			if err := c.Client().Put([]byte("k"), nil, nil); err != nil {
				t.Errorf("no writes while %d restarts: %v", i, err)
			}
			c.Restart(i)
			c.WaitReady()
		}
	})
}

// A standby dies just as it replaces a lost voter. Two of the three voters are still a quorum.
func TestStandbyDiesDuringReplacement(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 4)
		setPlacement(t, c, skiff.Placement{Voters: 3, ReplaceAfter: 2 * time.Second})
		awaitPlacement(t, c, false)
		before := voters(t, c)
		standby := 6 - before[0] - before[1] - before[2]
		lost := before[0]
		if lost == c.WaitLeader() {
			lost = before[1]
		}
		changes := c.Node(c.WaitLeader()).Subscribe(1, skiff.KindPlaced)
		defer changes.Close()
		c.Kill(lost)
		<-changes.C
		c.Kill(standby)
		if err := c.Client().Put([]byte("k"), nil, nil); err != nil {
			t.Errorf("two of three voters are alive, and there is no quorum: %v", err)
		}
	})
}

// A voter moves to another address, which takes several membership changes. The policy must not
// change the other voters during the move.
func TestPolicyIgnoresAMove(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		require.NoError(t, c.Node(0).DB().Cluster().SetPlacement(clustertest.Context(t),
			skiff.Placement{Voters: 3, ReplaceAfter: 2 * time.Second}))
		time.Sleep(5 * time.Second)
		c.Net.SetLinks(memnet.Link{Delay: 20 * time.Millisecond})
		for i := range 5 {
			moved, old := c.Follower(), ""
			events := c.Node(c.WaitLeader()).Subscribe(100, skiff.KindDemoted, skiff.KindPlaced)
			c.StopAbruptly(moved)
			old, c.Addrs[moved] = c.Addrs[moved], fmt.Sprintf("/ip4/10.0.1.%d/tcp/9490", i+1)
			c.Joiners[moved] = func(o *skiff.Options) { o.MovedFrom = old }
			c.Start(moved)
			time.Sleep(20 * time.Second)
			select {
			case e := <-events.C:
				t.Errorf("move %d: unexpected event %+v", i, e)
			default:
			}
			events.Close()
		}
	})
}

// A voter with a slow disk lags whenever there is load. It still responds, so the policy does not
// replace it.
func TestSlowVoterIsNotLost(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 4, skifftest.WithZones("a", "b", "c", "a"),
			skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = 500 * time.Millisecond }))
		setPlacement(t, c, skiff.Placement{Voters: 3, Survive: skiff.SurviveZone, ReplaceAfter: 5 * time.Second})
		awaitPlacement(t, c, false)
		before, slow := voters(t, c), c.InZone("c")[0]
		if c.WaitLeader() == slow {
			c.Transfer(c.InZone("b")[0])
		}

		c.SlowDisk(slow, 600*time.Millisecond)
		for range 3 {
			for begun := time.Now(); time.Since(begun) < 10*time.Second; time.Sleep(20 * time.Millisecond) {
				require.NoError(t, c.Client().Put([]byte("k"), nil, nil))
			}
			if now := voters(t, c); !slices.Equal(now, before) {
				t.Fatalf("no node was down, but the voters changed from %v to %v", before, now)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

// The placement plan is never empty while a voter is down. An operator who waits for an empty plan
// before stopping the next node therefore never has two nodes down.
func TestPlanIsNotEmptyWhileAVoterIsDown(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		setPlacement(t, c, skiff.Placement{Voters: 3, ReplaceAfter: 3 * time.Second})
		awaitPlacement(t, c, false)
		c.Kill((c.WaitLeader() + 1) % 3)
		for range 500 {
			plan, err := c.Client().Cluster().PlacementPlan(t.Context())
			if err != nil || reflect.DeepEqual(plan, skiff.PlacementPlan{Lost: plan.Lost}) {
				t.Fatalf("a voter is down: got the plan %+v, %v, want one with more than Lost", plan, err)
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}

// After the policy is cleared, a standby stays a nonvoter, even if it is restarted with its
// original Join option.
func TestClearedPolicyKeepsVotes(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		cluster := c.Node(0).DB().Cluster()
		require.NoError(t, cluster.SetPlacement(clustertest.Context(t), skiff.Placement{Voters: 3, ReplaceAfter: 2 * time.Second}))
		i := c.Add(func(o *skiff.Options) { o.Join = []string{c.Addrs[0], c.Addrs[1]} })
		time.Sleep(10 * time.Second)
		require.NoError(t, cluster.SetPlacement(clustertest.Context(t), skiff.Placement{}))
		c.StopAbruptly(i)
		c.Start(i)
		time.Sleep(10 * time.Second)
		peers, err := cluster.Peers(clustertest.Context(t))
		if err != nil || slices.ContainsFunc(peers, func(p skiff.MemberStatus) bool { return p.Address == c.Addrs[i] && p.Voter }) {
			t.Errorf("got the members %+v, %v, want %s to remain a standby", peers, err, c.Addrs[i])
		}
	})
}

// A voter with a hung disk still replies to heartbeats. Under write load, a standby replaces it.
func TestVoterWithHungDiskIsReplaced(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 4)
		setPlacement(t, c, skiff.Placement{Voters: 3, ReplaceAfter: 5 * time.Second})
		awaitPlacement(t, c, false)
		hung := voters(t, c)[0]
		if hung == c.WaitLeader() {
			hung = voters(t, c)[1]
		}

		c.SlowDisk(hung, 10*time.Minute)
		defer c.HealDisk(hung)
		for range 20 {
			require.NoError(t, c.Client().Put([]byte("k"), nil, nil))
			time.Sleep(time.Second)
		}

		if now := voters(t, c); slices.Contains(now, hung) || len(now) != 3 {
			plan, err := c.Client().Cluster().PlacementPlan(t.Context())
			t.Errorf("got voters %v, want three, without node %d, whose disk hangs; %d leads, with the plan %+v, %v",
				now, hung, c.Leader(), plan, err)
		}
	})
}

// A read replica that repeatedly joins and leaves does not prevent the policy from replacing a lost
// voter.
func TestPolicyIgnoresFlappingReplicas(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const replica = 4
		c := skifftest.New(t, 4, skifftest.WithOptions(func(i int, o *skiff.Options) {
			o.Nonvoter, o.LeaveOnStop = i == replica, i == replica
		}))
		setPlacement(t, c, skiff.Placement{Voters: 3, ReplaceAfter: 10 * time.Second})
		awaitPlacement(t, c, false)
		lost := voters(t, c)[0]

		c.Add()
		c.Kill(lost)
		for range 8 {
			c.Stop(replica)
			time.Sleep(2 * time.Second)
			require.NoError(t, c.RestartWith(replica, func(o *skiff.Options) {
				o.AwaitJoin, o.Nonvoter, o.Join = false, true, []string{c.Address(0), c.Address(1), c.Address(2), c.Address(3)}
			}))
			time.Sleep(5 * time.Second)
		}

		if now := voters(t, c); slices.Contains(now, lost) || len(now) != 3 {
			t.Errorf("got voters %v, want three, without the killed node %d", now, lost)
		}
	})
}
