package watch_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Without a quorum, a pinned client reopens its watches at the same node, where their old IDs still
// count towards the limit of 256.
func TestPinnedWatchesSurviveLostQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.SetLinks(skifftest.Link{Delay: 2 * time.Millisecond, Jitter: 2 * time.Millisecond})
		db, err := skiff.Dial(t.Context(), []string{c.Address(0)}, skiff.DialOptions{Transport: c.Transport("app"), Pin: true})
		require.NoError(t, err)
		defer db.Close()

		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		var watches sync.WaitGroup
		defer watches.Wait()
		for range 256 {
			watches.Go(func() {
				var last error
				for commit, err := range db.Watch(ctx, nil) {
					last = err
					if len(commit.Changes) > 0 {
						return
					}
				}
				t.Errorf("a watch has ended with %v, want the write", last)
			})
		}
		time.Sleep(time.Second)

		c.Partition([]int{0}, []int{1}, []int{2})
		time.Sleep(40 * time.Second)
		c.Heal()
		c.WaitReady()
		require.NoError(t, c.DB(0).Put([]byte("k"), nil, nil))
	})
}
