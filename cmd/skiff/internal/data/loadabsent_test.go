package data

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/skifftest"
)

// Two loads find the same key absent. The load that loses the conflict skips the key.
func TestConcurrentLoadsOfAbsentKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.SetLinks(skifftest.Link{Delay: time.Millisecond}) // both loads read before either commits
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()

		var skipped [2]int
		var loads sync.WaitGroup
		for i := range skipped {
			loads.Go(func() {
				b := new(leveldb.Batch)
				b.Put([]byte("k"), []byte("v"))
				var err error
				if skipped[i], err = writeAbsent(ctx, c.Client().WithContext(ctx), b); err != nil {
					t.Errorf("load %d: %v", i, err)
				}
			})
		}
		loads.Wait()

		if skipped[0]+skipped[1] != 1 {
			t.Errorf("the loads skipped %v keys, want 1 in total", skipped)
		}
	})
}
