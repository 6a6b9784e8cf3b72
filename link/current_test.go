package link_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// A progress notification does not cover the writes that were made while it was in transit.
func TestCurrentOverSlowLink(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		from, to := skifftest.New(t, 1), skifftest.New(t, 1)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()

		var mu sync.Mutex
		var reports []link.Progress
		running.Go(func() {
			_ = link.Run(ctx, to.Client(), from.Client(), link.Options{OnProgress: func(s link.Status) { // until canceled
				mu.Lock()
				defer mu.Unlock()
				reports = append(reports, s.B)
			}})
		})
		time.Sleep(3 * time.Second)

		from.SetLink(0, skifftest.Client, skifftest.Link{Delay: 1500 * time.Millisecond})
		acknowledged := map[uint64]time.Time{}
		for n := range 6 {
			time.Sleep(13*time.Second + 200*time.Millisecond) // the link is idle again, in another phase
			version, err := from.DB(0).PutIfAbsent(ctx, fmt.Append(nil, n), nil)
			require.NoError(t, err)
			acknowledged[version] = time.Now()
		}
		from.Heal()
		time.Sleep(10 * time.Second)

		mu.Lock()
		defer mu.Unlock()
		for _, r := range reports {
			for version, at := range acknowledged {
				if version > r.Version && at.Before(r.Current) {
					t.Fatalf("the link has not merged a write from %v before Current", r.Current.Sub(at))
				}
			}
		}
		if lag := time.Since(reports[len(reports)-1].Current); lag > 2*time.Second {
			t.Errorf("on a fast link, the lag is %v, want at most 2s", lag)
		}
	})
}
