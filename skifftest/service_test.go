package skifftest_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A service writes its last key after its context is canceled. That works only in a graceful stop.
func TestServiceRestartsWithItsNode(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		down   func(c *skifftest.Cluster)
		writes bool
	}{
		{name: "stop", down: func(c *skifftest.Cluster) { c.Stop(0) }, writes: true},
		{name: "kill", down: func(c *skifftest.Cluster) { c.Kill(0) }},
		{name: "node stops itself", down: func(c *skifftest.Cluster) {
			c.FailDisk(0)
			_ = c.DB(0).Put([]byte("k"), nil, nil)
			<-c.Node(0).Done()
			c.HealDisk(0)
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				started, lastWrite := make(chan *skiff.Node, 2), make(chan error, 2)
				c := skifftest.New(t, 1, skifftest.WithService(func(ctx context.Context, _ int, node *skiff.Node) {
					started <- node
					<-ctx.Done()
					time.Sleep(time.Second)
					lastWrite <- node.DB().Put([]byte("last"), nil, nil)
				}))
				first := <-started

				tc.down(c)
				if err := <-lastWrite; (err == nil) != tc.writes {
					t.Errorf("the last write returned %v, want success: %t", err, tc.writes)
				}

				c.Restart(0)
				if second := <-started; second == first || second != c.Node(0) {
					t.Error("the second call of the service has not got the new node")
				}
			})
		})
	}
}

func TestEachMemberHasOneServiceAfterShake(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int64
		c := skifftest.New(t, 3, skifftest.WithService(func(ctx context.Context, _ int, _ *skiff.Node) {
			running.Add(1)
			defer running.Add(-1)
			<-ctx.Done()
		}))

		c.Shake(10 * time.Second)
		synctest.Wait()
		if got, want := int(running.Load()), len(c.Members()); got != want {
			t.Errorf("%d services run, want %d", got, want)
		}
	})
}
