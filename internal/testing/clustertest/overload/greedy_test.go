package overload_test

import (
	"context"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/skifftest"
)

// A client that offers far too much must not take the cluster from a modest one.
func TestGreedyClientStarvesNobody(t *testing.T) {
	modest := func(c *cluster, timeout time.Duration) {
		op := put(100, c.dial(1)...)
		time.Sleep(4 * time.Second)
		c.wantHealthy(load.Open(10, measured, timeout, op), timeout)
	}
	flood := func(timeout time.Duration) func(c *cluster) {
		return func(c *cluster) {
			c.beside(3*capacity, 2*measured, timeout, put(valueSize, c.dial(1)...))
			modest(c, 2*time.Second)
		}
	}
	run(t, []scenario{
		{"short deadlines", narrow, false, flood(50 * ms)},
		{"ordinary deadlines", narrow, false, flood(time.Second)},
		{"long deadlines", narrow, false, flood(time.Minute)},
		{"grants of leases", skifftest.Link{Delay: ms, Bandwidth: tenMbit / 25}, true, func(c *cluster) {
			db := c.dial(1)[0]
			c.beside(1500, measured+4*time.Second, time.Second, func(ctx context.Context) error {
				return errOf(db.Leases().Grant(ctx, time.Hour))
			})
			modest(c, 2*time.Second)
		}},
	})
}
