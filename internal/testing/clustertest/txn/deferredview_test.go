package txn_test

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// The snapshot has the writes before the transaction's first read, and no later ones.
func TestSnapshotIsTakenAtTheFirstRead(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		require.NoError(t, db.View(clustertest.Context(t), func(tx *skiff.Tx) error {
			clustertest.MustPut(t, db, "before", "v")
			_, err := tx.Has([]byte("other"))
			clustertest.MustPut(t, db, "after", "v")

			wantTxPairs(t, tx, nil, "before=v")
			return err
		}))
	})
}

// Without a snapshot, a transaction fails, whatever its function has made of that. An empty one
// fails too, since it may be a health check.
func TestTransactionWithoutSnapshotFails(t *testing.T) {
	key := []byte("k")
	for name, fn := range map[string]func(*skiff.Tx) error{
		"empty":             func(*skiff.Tx) error { return nil },
		"ignores a get":     func(tx *skiff.Tx) error { _, _ = tx.Get(key); return nil },
		"ignores a scan":    func(tx *skiff.Tx) error { tx.NewIterator(nil).First(); return nil },
		"fails in its turn": func(tx *skiff.Tx) error { _, _ = tx.Get(key); return skiff.ErrNotFound },
		"writes afterwards": func(tx *skiff.Tx) error { _, _ = tx.Get(key); return tx.Put(key, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				c.Kill(1)
				c.Kill(2)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()

				if err := c.DB(0).Update(ctx, fn); !errors.Is(err, skiff.ErrNotApplied) {
					t.Errorf("Update: got %v, want ErrNotApplied", err)
				}

				ctx, cancel = context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if err := c.DB(0).View(ctx, fn); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("View: got %v, want a timeout", err)
				}
			})
		})
	}
}

// Concurrent first reads share one snapshot, which is released even if the function panics.
func TestConcurrentFirstReads(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		keys := [][]byte{[]byte("a"), []byte("b"), []byte("c"), []byte("d")}
		for _, key := range keys {
			require.NoError(t, db.Put(key, key, nil))
		}

		func() {
			defer func() { _ = recover() }()
			_ = db.View(t.Context(), func(tx *skiff.Tx) error {
				var readers sync.WaitGroup
				for _, key := range keys {
					readers.Go(func() { wantTxPairs(t, tx, nil, "a=a", "b=b", "c=c", "d=d") })
					readers.Go(func() {
						if got, err := tx.Get(key); err != nil || !bytes.Equal(got, key) {
							t.Errorf("key %s: got %q, %v, want the key as its value", key, got, err)
						}
					})
				}
				readers.Wait()

				if got := openViews(c); got != 1 {
					t.Errorf("got %d open views, want 1", got)
				}
				panic("in the transaction")
			})
		}()
		clustertest.Until(t, "the view is released", func() bool { return openViews(c) == 0 })
	})
}

// A first read that races with the end of its transaction, or with its cancellation, leaves no view.
func TestLateFirstReadLeavesNoView(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		var readers sync.WaitGroup
		for i := range 60 {
			ctx, cancel := context.WithCancel(t.Context())
			_ = db.Update(ctx, func(tx *skiff.Tx) error {
				readers.Go(func() { _, _ = tx.Get([]byte("k")) })
				for range i {
					runtime.Gosched()
				}
				if i%2 == 0 {
					cancel()
				}
				return skiff.ErrNotFound
			})
			readers.Wait()
			cancel()
		}

		begun := time.Now()
		clustertest.Until(t, "all views are released", func() bool { return openViews(c) == 0 })
		if took := time.Since(begun); took > time.Second {
			t.Errorf("the views were released after %v, so only because they were idle", took)
		}
	})
}

func openViews(c *clustertest.Cluster) (open int) {
	for _, node := range c.Nodes {
		views := node.Stats().Views
		open += views.Process.Open + views.Clients.Open
	}
	return open
}
