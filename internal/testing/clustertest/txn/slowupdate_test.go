package txn_test

import (
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// At a contended key, each attempt is fast, but the calls wait long for their turns.
func TestContendedUpdateIsReportedAsSlow(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		node := c.Node(c.WaitLeader())
		update := func(tx *skiff.Tx) error {
			if _, err := tx.Get([]byte("row")); err != nil && err != leveldb.ErrNotFound {
				return err
			}
			time.Sleep(10 * time.Millisecond)
			return tx.Put([]byte("row"), []byte("v"))
		}

		var callers sync.WaitGroup
		for range 300 {
			callers.Go(func() {
				if err := node.DB().Update(t.Context(), update); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()

		if got := node.Stats().SlowRequest; got == nil || got.Request != "update" || got.Attempts < 2 {
			t.Errorf("got the slow request %+v, want an update with its attempts", got)
		}
	})
}
