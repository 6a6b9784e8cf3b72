package skifftest_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

var withLeaveOnStop = skifftest.WithOptions(func(_ int, o *skiff.Options) { o.LeaveOnStop = true })

func withExpect(n int) skifftest.Option {
	return skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Expect = n })
}

// wantVoters checks the number of voters in the cluster's own membership.
func wantVoters(t *testing.T, c *skifftest.Cluster, want int) {
	t.Helper()
	peers, err := c.Node(c.WaitLeader()).Peers(t.Context())
	require.NoError(t, err)

	voters := 0
	for _, p := range peers {
		if p.Voter {
			voters++
		}
	}
	if voters != want {
		t.Errorf("the cluster has %d voters, want %d", voters, want)
	}
}

// A service passes the same Expect to all nodes, also to those that do not bootstrap.
func TestExpectOnNodesThatJoin(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, n, withExpect(n))
				c.Add()
				c.Add()

				c.Kill(0)
				c.Wipe(0)
				c.Restart(0)
				c.Settle(0)
				wantVoters(t, c, n+2)
			})
		})
	}
}

func TestNodeThatHasLeftJoinsAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, withLeaveOnStop)
		added := c.Add()

		for _, i := range []int{0, added} {
			c.Stop(i)
			wantVoters(t, c, 3)

			c.Restart(i)
			c.Settle(i)
			wantVoters(t, c, 4)
		}
	})
}

// The leader removes the node, but the node stops before it learns of that.
func TestNodeThatHasLeftUnknowinglyJoinsAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, withLeaveOnStop)
		follower := (c.WaitLeader() + 1) % 3
		c.Partition(slices.Delete(c.Members(), follower, follower+1))
		c.Stop(follower)
		require.NoError(t, c.Node(c.WaitLeader()).Leave(t.Context(), c.Address(follower)))
		c.Heal()

		c.Restart(follower)
		c.Settle(follower)
		wantVoters(t, c, 3)
	})
}

func TestRemoveNodeThatHasLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, withLeaveOnStop)
		c.Stop(2)
		c.Remove(2)
		wantVoters(t, c, 2)
	})
}

// The manual recommends these options for production, so a service's test has them too.
func TestRandomFaultsWithRecommendedOptions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, withExpect(3), withLeaveOnStop)
		mustPut(t, c.Client(), "k", "v")

		c.Shake(time.Minute)
		c.Outages(time.Second)
		wantValue(t, c.Client(), "k", "v")
		wantVoters(t, c, 3)
	})
}

// fatalRecorder is a test that records the message of Fatal, instead of failing.
type fatalRecorder struct {
	*testing.T
	message string
}

func (r *fatalRecorder) Fatal(args ...any) {
	r.message = fmt.Sprint(args...)
	runtime.Goexit()
}

func TestMisuseFailsWithMessage(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		want   string
		misuse func(testing.TB)
	}{
		{want: "WithZones", misuse: func(t testing.TB) { skifftest.New(t, 1, skifftest.WithZones()) }},
		{want: "WithTLS", misuse: func(t testing.TB) { skifftest.New(t, 1).ReplaceCertificates() }},
	} {
		t.Run(tc.want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &fatalRecorder{T: t}
				var test sync.WaitGroup
				test.Go(func() { tc.misuse(r) })
				test.Wait()

				if !strings.Contains(r.message, tc.want) {
					t.Errorf("the test has failed with %q, want a message that names %s", r.message, tc.want)
				}
			})
		})
	}
}
