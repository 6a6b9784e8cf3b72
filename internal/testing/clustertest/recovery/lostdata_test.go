package recovery_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// If a majority has lost its disks, no node can readmit them. All nodes report that and advise a
// recovery procedure, which works.
func TestMajorityLostItsDisks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		c.WantEverywhere("k", value)

		for _, i := range []int{1, 2} {
			c.StopAbruptly(i)
			c.Wipe(i)
			c.Start(i)
		}
		time.Sleep(time.Minute)
		for i := range 3 {
			const lost = "2 of 3 voters (/ip4/10.0.0.2/tcp/9490, /ip4/10.0.0.3/tcp/9490) have an empty data directory"
			if got := c.Node(i).Stats().WaitingFor; !strings.Contains(got, lost) || !strings.Contains(got, "skiff recover") {
				t.Errorf("node %d waits for %q, want %q and 'skiff recover'", i, got, lost)
			}
		}

		for i := range 3 {
			c.Stop(i)
		}
		c.Recover(0)
		for _, i := range []int{1, 2} {
			c.Wipe(i)
			c.Joiners[i] = func(o *skiff.Options) { o.Join = c.AddrsOf(0) }
		}

		for i := range 3 {
			c.Start(i)
		}
		c.WaitReady()
		c.WantEverywhere("k", value)
	})
}

// Two of three nodes lose their disks, and bootstrap a cluster before the third node has started.
// The third node has missed writes that they had acknowledged. It must not become the leader with
// their votes.
func TestRebootstrappedNodesDoNotElectOldMember(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	random := rand.New(rand.NewPCG(clustertest.Seed(t), 0))
	for range 10 {
		late := time.Duration(random.Int64N(int64(30 * time.Millisecond)))
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 3, nil)
			time.Sleep(50 * time.Millisecond) // the members record each other's data directories
			c.StopAbruptly(2)
			c.Put(0, "acknowledged")

			for _, i := range []int{0, 1} {
				c.StopAbruptly(i)
				c.Wipe(i)
			}
			for _, i := range []int{0, 1} {
				c.Start(i)
			}

			time.Sleep(late)
			old := c.Start(2)
			time.Sleep(10 * time.Second)

			if old.Stats().Ready {
				t.Errorf("%s after the others, the old member is ready with leader %s, want not ready", late, old.Leader())
			}
		})
	}
}
