package skifftest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A client that is idle during Shake learns of no new member, so one of the old members must stay.
func TestIdleClientAfterShake(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.Shake(2 * time.Minute)

		if members := c.Members(); members[0] != 0 {
			t.Errorf("the members are %v, want node 0 among them", members)
		}
		mustPut(t, c.Client(), "k", "v")
	})
}

// Shake neither takes the disk of an indispensable voter, nor replaces voters with read replicas.
func TestShakeWithReadReplicas(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, tc := range []struct{ voters, replicas int }{
		{voters: 1, replicas: 2},
		{voters: 3, replicas: 2},
		{voters: 3, replicas: 0}, // only Shake adds read replicas
	} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, tc.voters, skifftest.WithOptions(func(i int, o *skiff.Options) {
					o.Nonvoter = i >= tc.voters
				}))
				voters := c.Members()
				for range tc.replicas {
					c.Add()
				}
				mustPut(t, c.Client(), "k", "v")

				c.Shake(25 * time.Second) // long enough for most kinds of faults
				wantValue(t, c.Client(), "k", "v")
				if members := c.Members(); !slices.Equal(members[:tc.voters], voters) {
					t.Errorf("the members are %v, want %v among them", members, voters)
				}
			})
		})
	}
}

func TestShakeHealsEarlierFaults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.Partition([]int{0, skifftest.Client}, []int{1, 2})
		c.Pause(1)

		c.Shake(0)
		c.WaitReady()
		mustPut(t, c.Client(), "k", "v")
	})
}

// The first fault may take a disk, so a node that has lost its disk before must have recovered.
func TestShakeWaitsForWipedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		mustPut(t, c.Client(), "k", "v")
		c.Kill(1)
		c.Wipe(1)

		c.Shake(0)
		wantValue(t, c.DB(1).WithConsistency(skiff.StaleReads), "k", "v")
		wantVoters(t, c, 3)
	})
}

// The faults of a Shake do not depend on how many members an earlier one had time to add.
func TestSecondShakeIsRepeatable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		firstStep := func(added int) string {
			r := &recorder{T: t}
			defer r.end()
			c := skifftest.New(r, 3, skifftest.WithSeed(7))
			c.Shake(0)
			for range added {
				c.Remove(c.Add())
			}

			c.Shake(time.Millisecond)
			return r.log[slices.IndexFunc(r.log, func(line string) bool { return strings.HasSuffix(line, "units") })]
		}

		if a, b := firstStep(0), firstStep(1); a != b {
			t.Errorf("the same seed gave %q and %q", a, b)
		}
	})
}

// The clusters of a test have different seeds, and the first seed repeats them all.
func TestSeedsOfSeveralClusters(t *testing.T) {
	run := func(variable string) (seeds [2]uint64) {
		t.Setenv("SKIFFTEST_SEED", variable)
		synctest.Test(t, func(t *testing.T) {
			seeds = [2]uint64{skifftest.New(t, 1).Seed(), skifftest.New(t, 1).Seed()}
		})
		return seeds
	}

	seeds := run("")
	if seeds[0] == seeds[1] {
		t.Errorf("the seeds of one run are %v, want different ones", seeds)
	}
	if next := run(""); next == seeds {
		t.Errorf("two runs have the seeds %v, want different ones", seeds)
	}
	if repeated := run(fmt.Sprint(seeds[0])); repeated != seeds {
		t.Errorf("the repeated run has the seeds %v, want %v", repeated, seeds)
	}
}
