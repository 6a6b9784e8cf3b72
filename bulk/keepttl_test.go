package bulk_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// Two puts of a key have the same result in one commit as in two.
func TestKeepTTLKeepsTheChoiceOfAnEarlierPut(t *testing.T) {
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db, key := t.Context(), c.Client(), []byte("session")
		keep, hour := db.KeepTTL(), db.WithTTL(time.Hour)
		putIn := func(tx *skiff.Tx, db *skiff.DB) error {
			tx, err := tx.WithDB(db)
			if err != nil {
				return err
			}
			return tx.Put(key, nil)
		}

		ways := map[string]func(first *skiff.DB) error{
			"a transaction of the first handle": func(first *skiff.DB) error {
				return first.Update(ctx, func(tx *skiff.Tx) error {
					return errors.Join(tx.Put(key, nil), putIn(tx, keep))
				})
			},
			"a transaction of KeepTTL": func(first *skiff.DB) error {
				return keep.Update(ctx, func(tx *skiff.Tx) error {
					return errors.Join(putIn(tx, first), tx.Put(key, nil))
				})
			},
			"a bulk run": func(first *skiff.DB) error {
				return bulk.Run(ctx, db, func(_ context.Context, w *bulk.Writer) error {
					err := w.Put([]byte("other"), nil)
					time.Sleep(time.Microsecond) // that commit has begun, so the next two writes share one
					return errors.Join(err, w.WithDB(first).Put(key, nil), w.WithDB(keep).Put(key, nil))
				})
			},
		}

		for _, test := range []struct {
			name    string
			before  func() error
			first   *skiff.DB
			expires bool
		}{
			{name: "absent", before: func() error { return db.Delete(key, nil) }, first: hour, expires: true},
			{name: "permanent", before: func() error { return db.Put(key, nil, nil) }, first: hour, expires: true},
			{name: "expiring", before: func() error { return hour.Put(key, nil, nil) }, first: db},
		} {
			for how, putTwice := range ways {
				require.NoError(t, test.before())
				require.NoError(t, putTwice(test.first))

				expiry, err := db.Expiry(ctx, key)
				if _, expires := expiry.Deadline(); err != nil || expires != test.expires {
					t.Errorf("%s key in %s: got %v, %v; want a deadline: %t", test.name, how, expiry, err, test.expires)
				}
			}
		}
	})
}
