package table_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type (
	oldKey struct {
		Uses  int
		Rules []oldRule
	}
	oldRule struct{ Port int }

	newKey struct {
		Uses         int
		Rules        []newRule
		AllowedCIDRs []string
	}
	newRule struct {
		Port int
		Deny bool
	}

	oldKeys = table.Table[int, oldKey]
	newKeys = table.Table[int, newKey]
)

var restricted = newKey{Rules: []newRule{{22, true}}, AllowedCIDRs: []string{"10.0.0.0/8"}}

// inRollingDeploy runs a test with an old and a new program's table, for each built-in format.
func inRollingDeploy(t *testing.T, test func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys)) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		test(t, db, table.New[int, oldKey](db, "json/"), table.New[int, newKey](db, "json/"))
		test(t, db,
			table.New[int, oldKey](db, "msgpack/").WithValues(table.Msgpack[oldKey]{}),
			table.New[int, newKey](db, "msgpack/").WithValues(table.Msgpack[newKey]{}))
	})
}

// rewritesOf returns each way to read row 1, change it, and write it back.
func rewritesOf(ctx context.Context, db *skiff.DB, keys *oldKeys, change func(*oldKey)) map[string]func() error {
	inTx := func(read func(table.Tx[int, oldKey]) (oldKey, error)) func() error {
		return func() error {
			return db.Update(ctx, func(tx *skiff.Tx) error {
				v, err := read(keys.WithTx(tx))
				if err != nil {
					return err
				}
				change(&v)
				return keys.WithTx(tx).Put(1, v)
			})
		}
	}

	return map[string]func() error{
		"Update": func() error {
			return errorOf(keys.Update(ctx, 1, func(v oldKey, _ bool) (oldKey, error) {
				change(&v)
				return v, nil
			}))
		},
		"CompareAndSwap": func() error {
			v, version, err := keys.GetVersioned(ctx, 1)
			change(&v)
			return errors.Join(err, errorOf(keys.CompareAndSwap(ctx, 1, version, v)))
		},
		"Tx.Get": inTx(func(tx table.Tx[int, oldKey]) (oldKey, error) { return tx.Get(1) }),
		"Tx.GetMany": inTx(func(tx table.Tx[int, oldKey]) (oldKey, error) {
			rows, err := tx.GetMany(0, 1)
			return rows[0].Value, err
		}),
		"Tx.Scan": inTx(func(tx table.Tx[int, oldKey]) (oldKey, error) {
			for row, err := range tx.Scan(table.Range[int]{}) {
				return row.Value, err
			}
			return oldKey{}, skiff.ErrNotFound
		}),
		"second Tx.Put": inTx(func(tx table.Tx[int, oldKey]) (oldKey, error) {
			v, err := tx.Get(1)
			return v, errors.Join(err, tx.Put(1, v))
		}),
	}
}

func TestRewriteKeepsUnknownFields(t *testing.T) {
	inRollingDeploy(t, func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys) {
		want := restricted
		want.Uses = 1

		for name, rewrite := range rewritesOf(t.Context(), db, older, func(v *oldKey) { v.Uses++ }) {
			require.NoError(t, errors.Join(newer.Put(t.Context(), 1, restricted), rewrite()))
			got, err := newer.Get(t.Context(), 1)
			require.NoError(t, err)
			equal(t, name, got, want)
		}
	})
}

func TestRewriteOfAChangedElementFails(t *testing.T) {
	inRollingDeploy(t, func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys) {
		require.NoError(t, newer.Put(t.Context(), 1, restricted))

		for name, rewrite := range rewritesOf(t.Context(), db, older, func(v *oldKey) { v.Rules[0].Port++ }) {
			err := rewrite()
			wantError(t, err, skiff.ErrRejected)
			if text := fmt.Sprint(err); !strings.Contains(text, `"Deny"`) || !strings.Contains(text, "Delete and Put") {
				t.Errorf("%s: got %v, want the field and the remedy", name, err)
			}
			wantValue(t, newer, 1, restricted)
		}
	})
}

func TestReplacementRetiresUnknownFields(t *testing.T) {
	inRollingDeploy(t, func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys) {
		ctx, v := t.Context(), oldKey{Uses: 1}
		inTx := func(write func(table.Tx[int, oldKey]) error) error {
			return db.Update(ctx, func(tx *skiff.Tx) error { return write(older.WithTx(tx)) })
		}

		for _, replace := range []func() error{
			func() error { return older.Put(ctx, 1, v) },
			func() error { return inTx(func(tx table.Tx[int, oldKey]) error { return tx.Put(1, v) }) },
			func() error {
				return inTx(func(tx table.Tx[int, oldKey]) error {
					return errors.Join(errorOf(tx.Get(1)), tx.Delete(1), tx.Put(1, v), tx.Put(1, v))
				})
			},
		} {
			require.NoError(t, errors.Join(newer.Put(ctx, 1, restricted), replace()))
			wantValue(t, newer, 1, newKey{Uses: 1})
		}
	})
}

// An expired row is absent, so a new row with its key must not inherit its fields.
func TestExpiredRowLeavesNoFields(t *testing.T) {
	inRollingDeploy(t, func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys) {
		ctx := t.Context()
		older = older.WithExpiry(func(v oldKey) time.Time {
			return time.Now().Add(time.Duration(2*v.Uses-1) * time.Hour) // an unused key has expired
		})

		require.NoError(t, newer.Put(ctx, 1, restricted))
		require.NoError(t, rewritesOf(ctx, db, older, func(v *oldKey) { v.Uses++ })["Update"]())
		wantValue(t, newer, 1, newKey{Uses: 1})

		require.NoError(t, newer.Put(ctx, 1, restricted))
		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			wantError(t, errorOf(older.WithTx(tx).Get(1)), skiff.ErrNotFound)
			return older.WithTx(tx).Put(1, oldKey{Uses: 1})
		}))
		wantValue(t, newer, 1, newKey{Uses: 1})
	})
}

func TestSwapOnALaggingNodeKeepsUnknownFields(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *skifftest.Cluster) {
		ctx, leader := t.Context(), c.WaitLeader()
		follower := (leader + 1) % 3
		newer := table.New[int, newKey](c.DB(leader), "key/")
		older := table.New[int, oldKey](c.DB(follower).WithConsistency(skiff.StaleReads), "key/")

		version, err := newer.CompareAndSwap(ctx, 1, 0, newKey{})
		require.NoError(t, err)
		c.Settle(follower)
		c.SetLink(leader, follower, skifftest.Link{Delay: 20 * time.Millisecond})
		version, err = newer.CompareAndSwap(ctx, 1, version, newKey{AllowedCIDRs: restricted.AllowedCIDRs})
		require.NoError(t, err)

		require.NoError(t, errorOf(older.CompareAndSwap(ctx, 1, version, oldKey{Uses: 1})))
		wantValue(t, newer, 1, newKey{Uses: 1, AllowedCIDRs: restricted.AllowedCIDRs})
		wantError(t, errorOf(older.CompareAndSwap(ctx, 1, version, oldKey{})), skiff.ErrConflict)

		canceled, cancel := context.WithCancel(ctx)
		cancel()
		_, err = older.CompareAndSwap(canceled, 2, version, oldKey{})
		wantError(t, err, skiff.ErrNotApplied, context.Canceled)
	})
}

// The version can come from a newer program, for example as an ETag.
func TestStrictSwapDropsNoField(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		newer := table.New[int, newKey](db, "key/")
		older := table.New[int, oldKey](db, "key/").WithValues(table.StrictJSON[oldKey]{})

		version, err := newer.CompareAndSwap(ctx, 1, 0, restricted)
		require.NoError(t, err)
		wantError(t, errorOf(older.CompareAndSwap(ctx, 1, version, oldKey{Uses: 1})), skiff.ErrRejected)
		wantValue(t, newer, 1, restricted)

		// A row that is invalid in another way can still be repaired.
		version, err = table.New[int, any](db, "key/").CompareAndSwap(ctx, 2, 0, map[string]any{"Uses": "a", "x": 1})
		require.NoError(t, err)
		require.NoError(t, errorOf(older.CompareAndSwap(ctx, 2, version, oldKey{Uses: 1})))
	})
}

func TestPutsInATransactionNeedNoRoundTrip(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.Client()
		older := table.New[int, oldKey](db, "key/")
		require.NoError(t, table.New[int, newKey](db, "key/").Put(ctx, 1, restricted))

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			v, err := older.WithTx(tx).Get(1)
			start := time.Now()
			err = errors.Join(err, older.WithTx(tx).Put(1, v), older.WithTx(tx).Put(1, v), older.WithTx(tx).Put(2, v))
			equal(t, "time of the puts", time.Since(start), 0)
			return err
		}))
	})
}

// The transaction reads more than it keeps in memory.
func TestLargeTransactionKeepsUnknownFields(t *testing.T) {
	testmode.OnlyFull(t)
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		older := table.New[int, oldKey](db, "key/").WithValues(table.Msgpack[oldKey]{})
		newer := table.New[int, newKey](db, "key/").WithValues(table.Msgpack[newKey]{})
		large := newKey{AllowedCIDRs: []string{strings.Repeat("x", 1<<20)}}
		require.NoError(t, errorOf(newer.PutAll(ctx, slices.All(slices.Repeat([]newKey{large}, 18)))))

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			keysOf(t, older.WithTx(tx).Scan(table.Range[int]{}))
			return errors.Join(older.WithTx(tx).Put(17, oldKey{Uses: 1}), older.WithTx(tx).Put(17, oldKey{Uses: 2}))
		}))

		got, err := newer.Get(ctx, 17)
		require.NoError(t, err)
		equal(t, "uses and CIDRs", []int{got.Uses, len(got.AllowedCIDRs)}, []int{2, 1})
	})
}
