package txn_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// An Update function that reads a key and then writes it through the DB, instead of the Tx,
// conflicts with itself forever. Both a warning and the error explain that.
func TestFunctionConflictsWithItself(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		var log bytes.Buffer
		o := clustertest.ClientOptions(c)
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		client, err := skiff.Dial(clustertest.Context(t), c.Addrs, o)
		require.NoError(t, err)
		defer client.Close()
		warnings := c.Node(0).Subscribe(100, skiff.KindWarning)
		key := []byte("counter")

		for name, slip := range map[string]func(ctx context.Context, db *skiff.DB, tx *skiff.Tx) error{
			"put": func(_ context.Context, db *skiff.DB, _ *skiff.Tx) error { return db.Put(key, []byte("1"), nil) },
			"range": func(_ context.Context, db *skiff.DB, tx *skiff.Tx) error {
				if _, err := countKeys(tx, "count"); err != nil {
					return err
				}
				_, err := db.Append(context.Background(), []byte("counted/"), nil)
				return err
			},
			"update": func(_ context.Context, db *skiff.DB, _ *skiff.Tx) error {
				return db.Update(context.Background(), count)
			},
		} {
			for _, db := range []*skiff.DB{c.Node(0).DB(), client} {
				ctx, cancel := context.WithCancel(t.Context())
				attempts := 0
				err := db.Update(ctx, func(tx *skiff.Tx) error {
					if attempts++; attempts == 20 { // count attempts, because the bubble's clock may not advance
						cancel()
					}
					if _, err := counter(tx); err != nil {
						return err
					}
					return errors.Join(slip(ctx, db, tx), tx.Put([]byte("other"), nil))
				})
				cancel()

				if !errors.Is(err, skiff.ErrConflict) {
					t.Errorf("%s: got %v, want ErrConflict", name, err)
					continue
				}
				for _, part := range []string{`key "count`, "write it through tx", "starve"} {
					if !strings.Contains(err.Error(), part) {
						t.Errorf("%s: got %v, want text with %q", name, err, part)
					}
				}
			}
		}

		for range 3 {
			if w := clustertest.NextOf[skiff.Warning](t, warnings); !strings.Contains(w.Err.Error(), "conflict with itself") {
				t.Errorf("a warning of the node: got %v, want text with 'conflict with itself'", w.Err)
			}
		}
		if n := strings.Count(log.String(), "conflict with itself"); n != 3 {
			t.Errorf("%d warnings of the client, want 3: %s", n, &log)
		}
	})
}

// Ordinary contention between transactions of the same DB causes no such warning.
func TestContentionCausesNoSelfConflictWarning(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		warnings := c.Node(0).Subscribe(100, skiff.KindWarning)
		db := c.Node(0).DB()
		var counting sync.WaitGroup
		for range 50 {
			counting.Go(func() {
				for range 10 {
					if err := db.Update(clustertest.Context(t), count); err != nil {
						t.Error(err)
					}
				}
			})
		}
		counting.Wait()
		select {
		case e := <-warnings.C:
			t.Errorf("unexpected warning: %v", e)
		default:
		}
	})
}
