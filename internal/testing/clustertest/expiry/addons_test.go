package expiry_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

func TestTables(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		ctx := t.Context()
		plain := table.New[string, time.Time](db, "t/")
		expiring := plain.WithExpiry(func(deadline time.Time) time.Time { return deadline })
		confirm := func(time.Time, bool) (time.Time, error) { return time.Time{}, nil }
		require.NoError(t, expiring.Put(ctx, "r", time.Now().Add(time.Minute)))
		before := expiryOf(t, db, "t/r")

		_, err := plain.Update(ctx, "r", confirm)
		wantError(t, "update without a choice", err, skiff.ErrTTLUnspecified)
		_, err = plain.WithDB(db.KeepTTL()).Update(ctx, "r", confirm)
		require.NoError(t, err)
		_, err = expiring.WithDB(db.KeepTTL()).Update(ctx, "r", confirm)
		require.NoError(t, err)
		wantExpiry(t, db, "t/r", before)

		_, err = expiring.Update(ctx, "r", confirm) // the zero deadline is a choice
		require.NoError(t, err)
		wantExpiry(t, db, "t/r", skiff.ExpiryNone)

		putBeside := func(rows *table.Table[string, time.Time]) error {
			return db.WithTTL(time.Minute).Update(ctx, func(tx *skiff.Tx) error {
				return errors.Join(plain.WithTx(tx).Delete("r"), rows.WithTx(tx).Put("beside", time.Time{}))
			})
		}
		wantError(t, "put in a transaction with a TTL", putBeside(plain), skiff.ErrTTLUnspecified)
		for _, rows := range []*table.Table[string, time.Time]{plain.WithDB(db.WithoutTTL()), expiring} {
			require.NoError(t, putBeside(rows))
			wantExpiry(t, db, "t/beside", skiff.ExpiryNone)
		}
	})
}

// inBackground runs a link or a mirror until the test ends. The test fails if it stops before that.
func inBackground(t *testing.T, run func(context.Context) error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := run(t.Context()); t.Context().Err() == nil {
			t.Errorf("the replication has stopped: %v", err)
		}
	}()
	t.Cleanup(func() { <-done })
	time.Sleep(3 * time.Second)
}

// A link overwrites keys with TTLs on the condition of their versions.
func TestLinkOverExpiringKeys(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		a, b := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		inBackground(t, func(ctx context.Context) error { return link.Run(ctx, a, b, link.Options{}) })
		require.NoError(t, a.WithTTL(time.Minute).Write(batchOf("kept", "replaced"), nil))
		time.Sleep(5 * time.Second)

		clustertest.MustPut(t, a.KeepTTL(), "kept", "at a")
		clustertest.MustPut(t, b, "replaced", "at b")
		for _, want := range [][]string{{"kept=at a", "replaced=at b"}, {"replaced=at b"}} {
			time.Sleep(40 * time.Second)
			clustertest.WantPairs(t, a, nil, want...)
			clustertest.WantPairs(t, b, nil, want...)
		}
	})
}

func TestMirrorOverExpiringKeys(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		source, target := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		require.NoError(t, source.WithTTL(time.Minute).Write(batchOf("kept", "replaced"), nil))
		clustertest.MustPut(t, target.WithTTL(time.Minute), "replaced", "the target's own")
		inBackground(t, func(ctx context.Context) error {
			return mirror.Run(ctx, source, mirror.Cluster(target), mirror.Options{OnDifference: mirror.Replace})
		})

		clustertest.MustPut(t, source.KeepTTL(), "kept", "changed")
		clustertest.MustPut(t, source, "replaced", "changed")
		for _, want := range [][]string{{"kept=changed", "replaced=changed"}, {"replaced=changed"}} {
			time.Sleep(40 * time.Second)
			clustertest.WantPairs(t, target, nil, want...)
		}
	})
}
