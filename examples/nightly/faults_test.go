package main

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// The replica is restarted more often than the job is due, as in a service that is deployed daily.
func TestRestartsNeitherSkipNorRepeatANight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nights = 10
		db := skifftest.New(t, 3).Client()
		written := make(chan string, 10*nights)

		calls := 0 // the job is idempotent, so its reports do not show a repeated run
		counted := func(ctx context.Context, fenced *skiff.DB) error {
			calls++
			return reportJob("a", written)(ctx, fenced)
		}

		noon := time.Now().Truncate(night).Add(night + night/2)
		time.Sleep(time.Until(noon))
		for range 3 * nights {
			ctx, cancel := context.WithTimeout(t.Context(), night/3)
			require.NoError(t, serve(ctx, db, counted))
			cancel()
		}

		if want := 1 + nights; calls != want || len(written) != want { // the very first run is due at once
			t.Errorf("the job ran %d times and wrote %d reports, want %d of each", calls, len(written), want)
		}
		if took := time.Since(noon); took > nights*night {
			t.Errorf("the replicas ran for %v, want at most %v: each must exit when it is told to", took, nights*night)
		}
	})
}

// Every can repeat the job within a night.
func TestReportIsWrittenOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := skifftest.New(t, 1).DB(0)
		time.Sleep(time.Until(time.Now().Truncate(night).Add(night)))

		for _, want := range []bool{true, false} {
			if isNew, err := writeReport(t.Context(), db, "a"); err != nil || isNew != want {
				t.Errorf("got %t, %v, want %t", isNew, err, want)
			}
		}
	})
}

// Replicas lose their lock, and calls time out. The job can then run twice in a night, but no
// report is written twice, and no replica gives up.
func TestNightsUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()

		written := make(chan string, 10_000) // more than the nights of this test
		for i, db := range []*skiff.DB{c.DB(0), c.Client()} {
			running.Go(func() {
				if err := serve(ctx, db, reportJob(fmt.Sprint(i), written)); err != nil {
					t.Errorf("replica %d has given up: %v", i, err)
				}
			})
		}

		runs := c.DB(1).Watch(ctx, util.BytesPrefix([]byte(reportPrefix)), skiff.AfterVersion(1))
		c.Outages(10 * time.Second) // the default RequestTimeout
		healed := time.Now()

		var previous time.Time
		for commit, err := range runs {
			require.NoError(t, err)
			if len(commit.Changes) == 0 {
				if time.Since(healed) > time.Minute {
					t.Fatalf("the job has not run since %v", previous)
				}
				continue
			}

			ran, err := time.Parse(time.RFC3339Nano, string(commit.Changes[0].Key[len(reportPrefix):]))
			require.NoError(t, err)
			if !ran.After(previous) {
				t.Fatalf("the job ran at %v, after %v: want a later night", ran, previous)
			}
			if ran.After(healed) {
				return
			}
			previous = ran
		}
	})
}
