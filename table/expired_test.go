package table_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

func (r expiringRow) deadline() time.Time { return r.Expires }

func expiresIn(d time.Duration) expiringRow { return expiringRow{time.Now().Add(d)} }

// newStrict returns two tables of the same rows. The cluster never deletes those that plain writes.
func newStrict(db *skiff.DB) (strict, plain *expiringTable) {
	plain = table.New[int, expiringRow](db, "session/")
	return plain.WithExpiry(expiringRow.deadline), plain
}

func TestExpiredRowIsAbsent(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := t.Context()
		rows, plain := newStrict(db)
		for key, write := range writesOf(ctx, db, rows) {
			require.NoError(t, plain.Put(ctx, key, expiresIn(-time.Second)))

			_, version, err := rows.GetVersioned(ctx, key)
			wantError(t, err, skiff.ErrNotFound)
			equal(t, "version", version, 0)
			wantError(t, rows.DeleteExisting(ctx, key), skiff.ErrNotFound)

			has, errHas := rows.Has(ctx, key)
			many, errMany := rows.GetMany(ctx, key)
			kept, errKeep := rows.Update(ctx, key, func(r expiringRow, found bool) (expiringRow, error) {
				equal(t, "found", found, false)
				return r, table.Keep
			})
			require.NoError(t, errors.Join(errHas, errMany, errKeep))
			if has || len(many) > 0 || !kept.Expires.IsZero() {
				t.Errorf("Has: %v, GetMany: %v, Update: %v, want no row from any of them", has, many, kept)
			}

			require.NoError(t, write(key, expiresIn(10*time.Second)))
			wantError(t, rows.Insert(ctx, key, expiresIn(time.Hour)), skiff.ErrConflict)
		}

		time.Sleep(15 * time.Second)
		wantCount(t, plain, 0) // each replacement has got its TTL
	})
}

func TestTableWithoutExpiryHidesNothing(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		strict, plain := newStrict(db)
		for _, rows := range []*expiringTable{plain, strict.WithExpiry(nil)} {
			require.NoError(t, plain.Put(t.Context(), 0, expiresIn(-time.Second)))
			require.NoError(t, errorOf(rows.Get(t.Context(), 0)))
			wantCount(t, rows, 1)
			wantError(t, rows.Insert(t.Context(), 0, expiringRow{}), skiff.ErrConflict)
			require.NoError(t, rows.DeleteExisting(t.Context(), 0))
		}
	})
}

func TestPagesSkipExpiredRows(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := t.Context()
		rows, plain := newStrict(db)

		stored := map[int]expiringRow{}
		for key := range 1000 {
			stored[key] = expiresIn(-time.Second)
		}
		stored[300], stored[600], stored[900] = expiresIn(time.Hour), expiringRow{}, expiresIn(time.Hour)
		require.NoError(t, errorOf(plain.PutAll(ctx, maps.All(stored))))

		page := table.Range[int]{Limit: 2}
		equal(t, "first page", keysOf(t, rows.Scan(ctx, page)), []int{300, 600})
		equal(t, "last page", keysOf(t, rows.ScanAfter(ctx, 600, page)), []int{900})
		equal(t, "reverse", keysOf(t, rows.Scan(ctx, table.Range[int]{Limit: 2, Reverse: true})), []int{900, 600})
		wantCount(t, rows, 3)

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			equal(t, "in a transaction", keysOf(t, rows.WithTx(tx).Scan(page)), []int{300, 600})
			return errorOf(rows.WithTx(tx).DeleteRange(table.Range[int]{}))
		}))
		wantCount(t, plain, 0)
	})
}

func TestOneCallerReplacesOrRedeemsARow(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		rows, plain := newStrict(db)
		require.NoError(t, plain.Put(t.Context(), 0, expiresIn(-time.Second)))

		race := func(call func() error, loserError error) {
			var callers sync.WaitGroup
			winners := make(chan int, 16)
			for i := range cap(winners) {
				callers.Go(func() {
					if err := call(); err == nil {
						winners <- i
					} else if !errors.Is(err, loserError) {
						t.Errorf("got %v, want %v", err, loserError)
					}
				})
			}
			callers.Wait()
			equal(t, "winners", len(winners), 1)
		}

		race(func() error { return rows.Insert(t.Context(), 0, expiresIn(time.Hour)) }, skiff.ErrConflict)
		race(func() error { return rows.DeleteExisting(t.Context(), 0) }, skiff.ErrNotFound)
	})
}

// A caller that removes duplicates with Insert would drop its message after a false ErrConflict.
func TestInterruptedReplacementIsNoConflict(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		_, plain := newStrict(db)
		require.NoError(t, plain.Put(t.Context(), 0, expiresIn(-time.Second)))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		rows := plain.WithExpiry(func(r expiringRow) time.Time {
			if time.Now().After(r.Expires) {
				cancel() // Insert has read the old row
			}
			return r.Expires
		})

		wantError(t, rows.Insert(ctx, 0, expiresIn(time.Hour)), skiff.ErrNotApplied)
	})
}

// In the year 1, Berlin is 53 minutes and 28 seconds ahead of UTC, and New York 4:56:02 behind.
func TestZeroDeadlineInALocalZone(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := t.Context()
		rows, _ := newStrict(db)
		stored := table.New[int, []byte](db, "session/").WithValues(table.Raw{})
		require.NoError(t, errors.Join(
			rows.Put(ctx, 0, expiringRow{time.Time{}.In(time.FixedZone("LMT", 53*60+28))}),
			stored.Put(ctx, 1, []byte(`{"Expires":"0001-01-01T00:53:28+00:53"}`)),
			stored.Put(ctx, 2, []byte(`{"Expires":"0000-12-31T19:03:58-04:56"}`))))

		for key := range 3 {
			require.NoError(t, errorOf(rows.Update(ctx, key, func(r expiringRow, found bool) (expiringRow, error) {
				equal(t, "found", found, true)
				return r, nil
			})))
		}

		time.Sleep(time.Minute)
		wantCount(t, rows, 3)
	})
}
