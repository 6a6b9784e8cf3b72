package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// The log is truncated between two updates, so the second one gets a snapshot of all measurements.
func TestDashboardCountsOnceAfterLostHistory(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.TrailingLogs = 1 }))
		attic := &sensor{name: "attic", dir: t.TempDir(), node: c.Node(0)}
		var d dashboard
		var out strings.Builder
		require.NoError(t, attic.wake(t.Context()))
		require.NoError(t, d.update(t.Context(), &out, c.DB(0)))

		require.NoError(t, attic.wake(t.Context()))
		for i := range 10 {
			require.NoError(t, c.DB(0).Put(fmt.Append(nil, "other/", i), nil, nil))
		}
		require.NoError(t, c.Node(0).Snapshot(t.Context()))
		c.Stop(0) // a running node also has recent changes in memory
		c.Restart(0)
		time.Sleep(time.Second)

		require.NoError(t, d.update(t.Context(), &out, c.DB(0)))
		if d.count != 2 {
			t.Errorf("the dashboard counts %d measurements, want 2:\n%s", d.count, &out)
		}
	})
}

func TestDashboardBeforeTheFirstSensor(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var d dashboard
		var out strings.Builder
		require.NoError(t, d.update(t.Context(), &out, skifftest.New(t, 1).DB(0)))
		if want := "no sensor has reported yet\n"; out.String() != want {
			t.Errorf("got %q, want %q", &out, want)
		}
	})
}

// Deliveries and updates time out. The dashboard still counts each measurement once.
func TestDashboardUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		attic := &sensor{name: "attic", dir: t.TempDir(), node: c.Node(0)}
		var d dashboard

		measured, undelivered := 0, 0
		measure := func(ctx context.Context) {
			measured++
			if attic.wake(ctx) != nil {
				undelivered++
			}
		}
		update := func(ctx context.Context) { _ = d.update(ctx, io.Discard, c.Client()) } // the next call resumes
		clustertest.During(t, func() { c.Outages(3 * time.Second) }, 3*time.Second, measure, update)

		measure(t.Context()) // delivers the rest
		require.NoError(t, d.update(t.Context(), io.Discard, c.Client()))
		if d.count != measured || undelivered == 0 {
			t.Errorf("the dashboard counts %d of %d measurements, and %d deliveries have failed; want all, and some",
				d.count, measured, undelivered)
		}
	})
}
