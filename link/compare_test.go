package link_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// Keys are deleted before and during the comparison after a gap, and the link is interrupted once.
func TestDeletionsDuringComparison(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		a := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 50, time.Second, 50
		}))
		b := skifftest.New(t, 1)
		dbs := []*skiff.DB{a.Client(), b.Client()}
		for i := range 100 {
			put(t, dbs[0], fmt.Sprintf("k%03d", i), string(payload.Incompressible(1<<14)))
		}
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		for i := range 200 {
			put(t, dbs[0], "new", fmt.Sprint(i))
			if i < 20 {
				require.NoError(t, dbs[0].Delete(fmt.Appendf(nil, "k%03d", 99-i), nil))
			}
		}
		time.Sleep(time.Minute)

		b.SetLinks(skifftest.Link{Delay: 20 * time.Millisecond, Bandwidth: 1 << 18})
		run, stop := context.WithTimeout(ctx, 2*time.Second)
		_ = link.Run(run, dbs[0], dbs[1], link.Options{})
		stop()

		synced := make(chan error)
		go func() { synced <- link.Sync(ctx, dbs[0], dbs[1], link.Options{}) }()
		for i := range 40 {
			require.NoError(t, dbs[0].Delete(fmt.Appendf(nil, "k%03d", i), nil))
			time.Sleep(100 * time.Millisecond)
		}
		require.NoError(t, <-synced)

		b.SetLinks(skifftest.Link{})
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
		wantContent(t, dbs, contentOf(t, dbs[0]))
	})
}

// A comparison scans b in ranges. It copies the keys that only a has before, between and after
// them.
func TestComparisonOfSeveralRanges(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	large := strings.Repeat("x", 1<<20) // fills one part of a snapshot
	for name, c := range map[string]struct{ suffix, value string }{
		"large values": {value: large},
		"large keys":   {suffix: large},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				limits := skifftest.WithOptions(func(_ int, o *skiff.Options) {
					o.MaxKeySize, o.MaxReadSet = 2<<20, 4<<20
				})
				dbs := []*skiff.DB{skifftest.New(t, 1, limits).DB(0), skifftest.New(t, 1, limits).DB(0)}

				want := map[string]string{"a": "first"}
				put(t, dbs[0], "a", "first")
				for i := range 18 {
					key := fmt.Sprintf("k%02d", i)
					want[key+c.suffix], want[key+"\x00"] = c.value, "next"
					put(t, dbs[1], key+c.suffix, c.value)
					put(t, dbs[0], key+"\x00", "next")
				}

				require.NoError(t, link.Sync(t.Context(), dbs[0], dbs[1], link.Options{}))
				wantContent(t, dbs, want)
			})
		})
	}
}
