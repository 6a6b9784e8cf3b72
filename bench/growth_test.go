package main

import (
	"context"
	"errors"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
)

// Failed calls are counted. Only a system that does not recover aborts the measurement.
func TestGrowthOutlastsFailures(t *testing.T) {
	var g growthRun
	const recovers = 3 * growthTries // number of calls; every second call fails
	calls := 0
	err := g.repeat(func() error {
		if calls++; calls <= recovers && calls%2 == 1 {
			return nil
		}
		return context.DeadlineExceeded
	})
	if !errors.Is(err, context.DeadlineExceeded) || !g.over.Load() || calls != recovers+growthTries {
		t.Errorf("after %d calls: %v, over: %v", calls, err, g.over.Load())
	}
	if want := recovers/2 + growthTries - 1; g.failed != want {
		t.Errorf("%d failures are counted, want %d", g.failed, want)
	}
}

func TestGrowthAbortsOnLostKey(t *testing.T) {
	var g growthRun
	if err := g.repeat(func() error { return leveldb.ErrNotFound }); !errors.Is(err, leveldb.ErrNotFound) || g.failed > 0 {
		t.Errorf("%v, after %d failures that were only counted", err, g.failed)
	}
}
