package txn_test

import (
	"context"
	"errors"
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
