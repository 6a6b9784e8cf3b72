package skiff_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// A mirror runs through the rolling upgrade of its target. The keys that it has copied before then get
// their deadlines without a restart.
func TestMirrorThroughAnUpgradeOfItsTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, upgrade := clusterBelowExpiry(t)
		source, target := skifftest.New(t, 1).Client(), mirror.Cluster(to.Client())
		clustertest.MustPut(t, source.WithTTL(time.Hour), "compared", "v")

		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		running.Go(func() { _ = mirror.Run(ctx, source, target, mirror.Options{}) })
		time.Sleep(time.Minute)
		clustertest.MustPut(t, source.WithTTL(time.Hour), "followed", "v")
		time.Sleep(time.Minute)

		upgrade()
		time.Sleep(time.Minute)
		p, err := mirror.PromoteWith(ctx, target, nil, mirror.PromoteOptions{})
		require.NoError(t, err)
		if want := (mirror.Promotion{Expiring: 2}); p != want {
			t.Errorf("got %+v, want %+v", p, want)
		}
	})
}
