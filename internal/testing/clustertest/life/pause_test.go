package life_test

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A leader that is paused for less than HeartbeatTimeout, like a CPU-starved process, stays the
// leader.
func TestShortPauseCausesNoElection(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.InMemory, o.HeartbeatTimeout = true, 500*time.Millisecond })
		leader := c.WaitLeader()
		changes := c.Node(leader).Subscribe(10, skiff.KindStateChanged)
		for range 20 {
			c.Net.Freeze(c.Addrs[leader])
			time.Sleep(350 * time.Millisecond) // in addition to up to 133 ms since the latest heartbeat
			c.Net.Thaw(c.Addrs[leader])
			time.Sleep(time.Second)
		}
		select {
		case e := <-changes.C:
			t.Errorf("the leader changed: %+v", e)
		default:
		}
	})
}
