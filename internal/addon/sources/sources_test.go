package sources

import (
	"context"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// One source hangs until its deadline, like a name server that is down. The node still joins
// through the other source.
func TestOneSourceHangs(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		both := &multiSource{
			discover.Func(func(ctx context.Context) ([]string, error) { <-ctx.Done(); return nil, ctx.Err() }),
			discover.Func(func(context.Context) ([]string, error) { return c.Addrs[:1], nil }),
		}
		c.Reserve(func(o *skiff.Options) { o.Discover = both })
		c.Start(1)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		if err := c.Node(1).WaitReady(ctx); err != nil {
			t.Errorf("after 10 minutes: %v", err)
		}
	})
}
