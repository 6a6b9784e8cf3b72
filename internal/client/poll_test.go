package client_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// Watches with equal results share the decoded changes, so none may write to them. The test is in
// this package because the gate runs it with the race detector.
func TestWatchesShareChangesWithExpiries(t *testing.T) {
	const watches, puts = 8, 5
	synctest.Test(t, func(t *testing.T) {
		db := skifftest.New(t, 1).Client()
		var watchers sync.WaitGroup
		for range watches {
			watchers.Go(func() { wantDeadlines(t, db, puts) })
		}
		time.Sleep(time.Second) // all watches begin

		for range puts {
			require.NoError(t, db.WithTTL(time.Hour).Put([]byte("k"), nil, nil))
			synctest.Wait()
		}
		watchers.Wait()
	})
}

// wantDeadlines watches n changes, and checks that each has a deadline.
func wantDeadlines(t *testing.T, db *skiff.DB, n int) {
	for commit, err := range db.Watch(t.Context(), nil) {
		if err != nil {
			t.Error(err)
		}

		for _, change := range commit.Changes {
			if _, ok := change.Expiry.Deadline(); !ok {
				t.Errorf("got the expiry %v, want a deadline", change.Expiry)
			}
		}
		if n -= len(commit.Changes); n <= 0 {
			return
		}
	}
}
