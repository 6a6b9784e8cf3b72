package placement_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// awaitPlacement waits until the placement plan has no pending change and is degraded or not, as requested.
// It returns the voters' zones.
func awaitPlacement(t *testing.T, c *skifftest.Cluster, degraded bool) string {
	t.Helper()
	begun := time.Now()
	for {
		plan, err := c.Client().Cluster().PlacementPlan(t.Context())
		if err == nil && plan.Change == "" && len(plan.Waiting) == 0 && (plan.Degraded != "") == degraded {
			break
		}
		if time.Since(begun) > 5*time.Minute {
			t.Fatalf("the placement has not settled after 5 minutes: %+v, %v", plan, err)
		}
		time.Sleep(100 * time.Millisecond)
	}

	peers, err := c.Client().Cluster().Peers(t.Context())
	require.NoError(t, err)
	var zones []string
	for _, p := range peers {
		if p.Voter {
			zones = append(zones, p.Region+"/"+p.Zone)
		}
	}
	slices.Sort(zones)
	return strings.Join(zones, " ")
}

func setPlacement(t *testing.T, c *skifftest.Cluster, p skiff.Placement) {
	t.Helper()
	require.NoError(t, c.Client().Cluster().SetPlacement(t.Context(), p))
	if got, err := c.Client().Cluster().Placement(t.Context()); err != nil || got.Voters != p.Voters {
		t.Fatalf("the policy is %+v, %v, want %d voters", got, err, p.Voters)
	}
}

// A seven-node cluster loses single nodes and whole zones. Each time it returns to five voters in
// three zones without an operator.
func TestPlacementReplacesLostVoters(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 7, skifftest.WithZones("eu/a", "eu/b", "eu/c"))
		setPlacement(t, c, skiff.Placement{Voters: 5, Survive: skiff.SurviveZone, ReplaceAfter: 2 * time.Second})
		if zones := awaitPlacement(t, c, false); zones != "eu/a eu/a eu/b eu/b eu/c" && zones != "eu/a eu/a eu/b eu/c eu/c" &&
			zones != "eu/a eu/b eu/b eu/c eu/c" {
			t.Fatalf("the voters are in %s, want five voters, at most two per zone", zones)
		}

		lose := func(nodes ...int) {
			t.Helper()
			for _, i := range nodes {
				c.Kill(i)
			}

			begun := time.Now()
			if err := c.Client().Put([]byte("k"), fmt.Append(nil, nodes), nil); err != nil {
				t.Fatalf("without %v: %v", nodes, err)
			}
			took := time.Since(begun)
			zones := awaitPlacement(t, c, len(nodes) > 1)
			t.Logf("without %v: writes after %v, voters in %s", nodes, took, zones)

			for _, i := range nodes {
				c.Restart(i)
			}
			awaitPlacement(t, c, false)
		}

		for i := range 7 {
			lose(i)
		}
		for _, zone := range []string{"eu/a", "eu/b", "eu/c"} {
			lose(c.InZone(zone)...)
		}
		c.WantSame()
	})
}

func TestPlacementPolicies(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		cluster := c.Client().Cluster()

		for _, bad := range []skiff.Placement{
			{Voters: 2, Survive: skiff.SurviveZone},
			{Voters: -1},
			{Voters: 3, Survive: "planet"},
			{Voters: 3, Prefer: []string{"eu", "eu"}},
			{Voters: 3, ReplaceAfter: -1},
			{ReplaceAfter: 1},
		} {
			if err := cluster.SetPlacement(t.Context(), bad); !isOptionError(err) {
				t.Errorf("%+v: got %v, want an OptionError", bad, err)
			}
		}

		if got, err := cluster.Placement(t.Context()); err != nil || !reflect.DeepEqual(got, skiff.Placement{}) {
			t.Errorf("without a policy: got %+v, %v, want the zero Placement", got, err)
		}

		want := skiff.Placement{
			Voters:       3,
			Survive:      skiff.SurviveNode,
			Prefer:       []string{"eu"},
			ReplaceAfter: 10 * time.Second,
			RemoveAfter:  time.Hour,
		}
		require.NoError(t, cluster.SetPlacement(t.Context(), skiff.Placement{Voters: 3, Prefer: want.Prefer, RemoveAfter: time.Hour}))
		if got, err := cluster.Placement(t.Context()); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}

		require.NoError(t, cluster.SetPlacement(t.Context(), skiff.Placement{}))
		if got, err := cluster.PlacementPlan(t.Context()); err != nil || !reflect.DeepEqual(got, skiff.PlacementPlan{}) {
			t.Errorf("the plan without a policy is %+v, %v, want an empty plan", got, err)
		}
	})
}

// voters returns the numbers of the voters, as reported by the leader.
func voters(t *testing.T, c *skifftest.Cluster) (numbers []int) {
	t.Helper()
	peers, err := c.DB(c.WaitLeader()).Cluster().Peers(t.Context())
	require.NoError(t, err)
	for _, i := range c.Members() {
		if slices.ContainsFunc(peers, func(p skiff.MemberStatus) bool { return p.Voter && p.Address == c.Address(i) }) {
			numbers = append(numbers, i)
		}
	}
	return numbers
}

// Neither a fast rolling restart nor a flapping member changes the voters.
func TestPlacementIgnoresShortAbsences(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	if testmode.Race {
		t.Skip("other tests run the same code, and this one is long")
	}
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 5)
		setPlacement(t, c, skiff.Placement{Voters: 3, ReplaceAfter: 10 * time.Second})
		awaitPlacement(t, c, false)
		before := voters(t, c)

		absent := func(i int, d time.Duration) {
			c.Kill(i)
			time.Sleep(d)
			c.Restart(i)
			c.WaitReady()
			if now := voters(t, c); !slices.Equal(now, before) {
				t.Fatalf("after a restart of node %d, the voters are %v, want still %v", i, now, before)
			}
		}

		for _, i := range c.Members() {
			absent(i, 6*time.Second)
		}
		for range 5 {
			absent(before[0], 9*time.Second)
			time.Sleep(5 * time.Second)
		}

		// A flapping standby is not promoted either.
		standby := slices.IndexFunc(c.Members(), func(i int) bool { return !slices.Contains(before, i) })
		other := slices.IndexFunc(c.Members(), func(i int) bool { return !slices.Contains(before, i) && i != standby })
		for i := range 10 {
			if i == 2 {
				c.Kill(before[0])
			}
			c.Kill(standby)
			time.Sleep(time.Second)
			c.Restart(standby)
			time.Sleep(8 * time.Second)
		}

		if now := voters(t, c); slices.Contains(now, standby) || !slices.Contains(now, other) || len(now) != 3 {
			t.Errorf("got voters %v, want three, without the flapping node %d and with the healthy node %d", now, standby, other)
		}
	})
}

// A node that joins becomes a standby, and replaces a lost voter. A read replica never does.
func TestStandbysAndReplicas(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const replica, standby = 3, 4
		c := skifftest.New(t, 3, skifftest.WithZones("a", "b", "c"), skifftest.WithOptions(func(i int, o *skiff.Options) {
			o.Nonvoter, o.Tags = i == replica, map[string]string{"url": fmt.Sprint("http://", i)}
		}))
		setPlacement(t, c, skiff.Placement{Voters: 3, Survive: skiff.SurviveZone, ReplaceAfter: 2 * time.Second})
		c.Add()
		awaitPlacement(t, c, false)

		c.Kill(0)
		awaitPlacement(t, c, true)
		if now := voters(t, c); !slices.Equal(now, []int{0, 1, 2}) {
			t.Fatalf("got voters %v, want [0 1 2]: a read replica must not be promoted", now)
		}

		c.Add()
		awaitPlacement(t, c, true)
		if now := voters(t, c); !slices.Equal(now, []int{1, 2, standby}) {
			t.Fatalf("got voters %v, want 1, 2 and the standby %d", now, standby)
		}

		peers, err := c.DB(1).Cluster().Peers(t.Context())
		require.NoError(t, err)
		var got []string
		for _, p := range peers {
			if p.Stats != nil {
				clear(p.Stats.Tags) // p.Tags is a separate map
			}
			got = append(got, fmt.Sprintf("%s %s voter=%v standby=%v %s", p.Address, p.Zone, p.Voter, p.Standby, p.Tags["url"]))
		}
		slices.Sort(got)
		want := []string{
			c.Address(0) + " a voter=false standby=true ",
			c.Address(1) + " b voter=true standby=false http://1",
			c.Address(2) + " c voter=true standby=false http://2",
			c.Address(replica) + " a voter=false standby=false http://3",
			c.Address(standby) + " b voter=true standby=false http://4",
		}
		if !slices.Equal(got, want) {
			t.Errorf("the members are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}

		c.Restart(0)
		c.Wipe(mustKill(c, 2))
		c.Restart(2)
		awaitPlacement(t, c, false)
		if now := voters(t, c); !slices.Contains(now, 0) || len(now) != 3 {
			t.Errorf("got voters %v, want three, including node 0 for zone a", now)
		}
	})
}

func mustKill(c *skifftest.Cluster, i int) int {
	c.Kill(i)
	return i
}

// Leadership returns to the preferred region once that region has been healthy for a while. The
// policy removes members that stay down.
func TestPreferredRegion(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	if testmode.Race {
		t.Skip("other tests run the same code, and this one is long")
	}
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 6, skifftest.WithZones("us/a", "eu/a", "asia/a"))
		setPlacement(t, c, skiff.Placement{
			Voters:       5,
			Survive:      skiff.SurviveRegion,
			Prefer:       []string{"eu", "us"},
			ReplaceAfter: 5 * time.Second,
			RemoveAfter:  time.Minute,
		})

		want := func(region string, degraded bool) {
			t.Helper()
			awaitPlacement(t, c, degraded)
			if leader := c.WaitLeader(); !slices.Contains(c.InZone(region+"/"), leader) {
				t.Fatalf("got leader %d, want one in region %s", leader, region)
			}
		}

		want("eu", false)
		for _, i := range c.InZone("eu/a") {
			c.Kill(i)
		}
		want("us", true)
		for _, i := range c.InZone("eu/a") {
			c.Restart(i)
		}
		want("eu", false)

		gone := c.InZone("asia/a")[0]
		c.Kill(gone)
		time.Sleep(2 * time.Minute)
		peers, err := c.Client().Cluster().Peers(t.Context())
		if err != nil || len(peers) != 5 {
			t.Errorf("%d members, %v; want 5", len(peers), err)
		}
	})
}

func isOptionError(err error) bool {
	_, is := errors.AsType[*skiff.OptionError](err)
	return is
}
