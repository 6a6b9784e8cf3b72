package membership_test

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// All members move to new addresses at once, then rotate those addresses, and then return to their
// original addresses.
func TestRelocate(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, store := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL} {
		for _, how := range []string{"stopped", "killed"} {
			t.Run(string(store)+" "+how, func(t *testing.T) {
				t.Parallel()
				clustertest.Bubble(t, func(t *testing.T) {
					c := clustertest.New(t, 3, func(o *skiff.Options) { o.LogStore = store; o.TrailingLogs = 4 })
					c.WipeAndReturn(2) // so that the log contains an admission for its address
					first := slices.Clone(c.Addrs)
					value := c.Put(0, "k")

					for round, next := range [][]string{
						{"/ip4/10.0.1.1/tcp/9490", "/ip4/10.0.1.2/tcp/9490", "/ip4/10.0.1.3/tcp/9490"},
						{"/ip4/10.0.1.2/tcp/9490", "/ip4/10.0.1.3/tcp/9490", "/ip4/10.0.1.1/tcp/9490"},
						first,
					} {
						for i := range 3 {
							if how == "stopped" {
								c.Stop(i)
							} else {
								c.StopAbruptly(i)
							}
						}

						moves := c.MoveTo(next)
						c.Relocate(moves, 0, 1, 2)
						for i := range 3 {
							c.Start(i)
						}

						c.WaitReady()
						c.WantMembers([]int{0, 1, 2}, nil)
						c.WantEverywhere("k", value)
						value = c.Put(round, "k")
						c.WantEverywhere("k", value)
						c.WantSameState()
					}
				})
			})
		}
	}
}

// A node whose directory was not relocated cannot connect to the relocated nodes, regardless of
// their addresses.
func TestRelocateWithoutOneMember(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		c.Put(0, "k")
		for i := range 3 {
			c.Stop(i)
		}
		moves := c.MoveTo([]string{c.Addrs[1], c.Addrs[0], c.Addrs[2]})
		c.Relocate(moves, 0)
		c.Start(0)
		c.Start(2)
		c.WantNoLeaderAmong(0, 2)
		c.Stop(0)
		c.Stop(2)
		c.Relocate(moves, 1, 2)
		for i := range 3 {
			c.Start(i)
		}
		c.WaitReady()
		c.WantEverywhere("k", c.Put(0, "k"))

		for i := range 3 {
			c.Stop(i)
		}
		for name, test := range map[string]struct {
			moves map[string]string
			want  error
		}{
			"nobody":              {map[string]string{}, nil},
			"who is no member":    {map[string]string{"/ip4/10.9.9.9/tcp/1": "/ip4/10.9.9.8/tcp/1"}, skiff.ErrNotMember},
			"to another member's": {map[string]string{c.Addrs[0]: c.Addrs[1]}, nil},
			"two to one":          {map[string]string{c.Addrs[0]: "/ip4/10.9.9.8/tcp/1", c.Addrs[1]: "/ip4/10.9.9.8/tcp/1"}, nil},
		} {
			_, err := skiff.Relocate(clustertest.Context(t), c.DirOf(0), test.moves)
			if _, option := errors.AsType[*skiff.OptionError](err); !option && (test.want == nil || !errors.Is(err, test.want)) {
				t.Errorf("%s: got %v, want an OptionError or the case's error (%v)", name, err, test.want)
			}
		}
	})
}

// All nodes restart at new addresses with MovedFrom at once, so that there is no quorum. Then they
// return to the old addresses in the same way.
func TestMoveAndMoveBack(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		first := slices.Clone(c.Addrs)

		for _, next := range [][]string{{"/ip4/10.0.1.1/tcp/9490", "/ip4/10.0.1.2/tcp/9490", "/ip4/10.0.1.3/tcp/9490"}, first} {
			for i := range 3 {
				c.Stop(i)
			}

			before := maps.Collect(slices.All(c.Addrs))
			copy(c.Addrs, next)
			for i := range 3 {
				c.Joiners[i] = func(o *skiff.Options) { o.MovedFrom = before[i] }
				c.Start(i)
			}
			if next[0] != first[0] {
				c.WantNoLeaderAmong(0, 1, 2)
			}
		}

		c.WaitReady()
		c.WantMembers([]int{0, 1, 2}, nil)
		c.WantEverywhere("k", value)
		c.WantEverywhere("later", c.Put(1, "later"))
	})
}

// All nodes restart at new addresses with MovedFrom at once, and are then relocated.
func TestRelocateAfterMoves(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")

		for i := range 3 {
			c.Stop(i)
		}
		moves := c.MoveTo([]string{"/ip4/10.0.1.1/tcp/9490", "/ip4/10.0.1.2/tcp/9490", "/ip4/10.0.1.3/tcp/9490"})
		for from, to := range moves {
			i := slices.Index(c.Addrs, to)
			c.Joiners[i] = func(o *skiff.Options) { o.MovedFrom = from } // MovedFrom may stay set
			c.Start(i)
		}
		c.WantNoLeaderAmong(0, 1, 2)

		for i := range 3 {
			c.Stop(i)
		}
		c.Relocate(moves, 0, 1, 2)
		for i := range 3 {
			c.Start(i)
		}

		c.WaitReady()
		c.WantEverywhere("k", value)
	})
}
