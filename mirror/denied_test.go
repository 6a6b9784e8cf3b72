package mirror_test

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// The check for cycles needs the admin permission. The source counts and logs each denial.
func TestDeniedCheckIsRepeatedOnceAnHour(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, runFor := range map[string]func(p *pair, d time.Duration){
		"a running mirror": func(p *pair, d time.Duration) {
			stop := p.start(mirror.Options{})
			time.Sleep(d)
			_ = stop()
		},
		"a periodic mirror": func(p *pair, d time.Duration) {
			const every = 10 * time.Minute
			for range d / every {
				require.NoError(p.t, p.once(mirror.Options{Every: every}))
				time.Sleep(every)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				roles := map[string]skiff.Rights{"reader": {Read: clustertest.Prefixes("")}}
				from, authority := clustertest.NewWithRoles(t, 1, roles, func(o *skiff.Options) {
					o.HeartbeatTimeout = 5 * time.Second // fewer timers in an hour
				})
				p := &pair{t: t, ctx: t.Context(), source: from.As(authority, "reader"), target: skifftest.New(t, 1).Client()}

				runFor(p, 70*time.Minute)
				if denied := from.Node(0).Stats().Clients.Denied; denied != 2 {
					t.Errorf("the source has denied %d requests, want 2", denied)
				}
			})
		})
	}
}
