package client_test

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// HeartbeatTimeout can be changed by a rolling restart. A partitioned leader must not rely on its
// lease for longer than its followers refuse to elect a new leader. Followers that restart with a
// shorter timeout therefore still honor the longer timeout.
func TestLeaseWithDifferentTimeouts(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const long, short = 5 * time.Second, 500 * time.Millisecond
	for _, restarted := range []string{"before", "while the leader is cut off"} {
		t.Run(restarted, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) { o.HeartbeatTimeout = long })
				lead := func() {
					require.NoError(t, c.Node(0).TransferLeadership(clustertest.Context(t), c.Addrs[0]))
				}
				lead()
				old := c.Put(0, "k")
				c.WantEverywhere("k", old)

				c.ChangeNode = func(i int, o *skiff.Options) {
					if i > 0 {
						o.HeartbeatTimeout, o.ElectionTimeout, o.LeaderLease = short, 0, 0
					}
				}
				restart := func() {
					for i := 1; i < 3; i++ {
						c.StopAbruptly(i)
						c.Start(i)
					}
				}

				lease := c.Node(0).DB().WithConsistency(skiff.LeaseReads)
				if restarted == "before" {
					restart()
					c.WaitReady()
					time.Sleep(2 * long) // the longer timeout has passed
					lead()
				}

				clustertest.WantValue(t, lease, "k", old)
				c.Net.Partition(c.Addrs, c.Others(0))
				if restarted != "before" {
					restart()
				}

				for _, i := range []int{1, 2} {
					require.NoError(t, c.Node(i).WaitReady(clustertest.Context(t)))
				}
				next := c.Put(1, "k")

				for range 15 {
					got, err := lease.WithContext(clustertest.ShortContext(t)).Get([]byte("k"), nil)
					if err == nil && string(got) != next {
						t.Errorf("stale lease read: got %q, want %q", got, next)
					}
				}

				c.Net.Heal()
			})
		})
	}
}
