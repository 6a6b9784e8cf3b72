package table_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type embeddedTime struct{ time.Time }

func TestRangesOfEmbeddedTimesAreRefused(t *testing.T) {
	type nested struct{ embeddedTime }
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		db, at := c.DB(0), embeddedTime{someTime}
		testOnlyFullScans(t, db, at)
		testOnlyFullScans(t, db, nested{at})
		testOnlyFullScans(t, db, table.Pair[embeddedTime, int]{at, 1})
		testOnlyFullScans(t, db, table.Pair[string, embeddedTime]{"a", at})
	})
}

func testOnlyFullScans[K any](t *testing.T, db *skiff.DB, key K) {
	ctx, events := t.Context(), table.New[K, int](db, "event/")
	require.NoError(t, events.Put(ctx, key, 1))

	refusals := []error{firstError(events.ScanAfter(ctx, key, table.Range[K]{}))}
	for _, r := range []table.Range[K]{{Reverse: true}, {Limit: 1}} {
		refusals = append(refusals, firstError(events.Scan(ctx, r)))
	}
	for _, r := range []table.Range[K]{{From: &key}, {To: &key}, {Prefix: "2026-01-02"}} {
		refusals = append(refusals,
			firstError(events.Scan(ctx, r)),
			firstError(events.WatchRange(ctx, r)),
			errorOf(events.Count(ctx, r)),
			errorOf(events.DeleteRange(ctx, r)),
			db.Update(ctx, func(tx *skiff.Tx) error { return errorOf(events.WithTx(tx).DeleteRange(r)) }))
	}

	for i, err := range refusals {
		if !errors.Is(err, skiff.ErrRejected) || !strings.Contains(err.Error(), "type Stamp time.Time") {
			t.Errorf("%T, call %d: got %v, want a refusal with the remedy", key, i, err)
		}
	}

	equal(t, "all keys", keysOf(t, events.Scan(ctx, table.Range[K]{})), []K{key})
	require.NoError(t, errorOf(events.DeleteRange(ctx, table.Range[K]{})))
	wantCount(t, events, 0)
}

func TestRangesOfOtherTimeKeysWork(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db, at := t.Context(), c.DB(0), embeddedTime{someTime}
		ownCodec := table.New[embeddedTime, int](db, "codec/").WithKeys(table.JSON[embeddedTime]{})
		pairs := table.New[table.Pair[string, embeddedTime], int](db, "pair/")

		require.NoError(t, errors.Join(
			errorOf(ownCodec.Count(ctx, table.Range[embeddedTime]{From: &at})),
			errorOf(pairs.Count(ctx, table.PairRange[string, embeddedTime]("a"))),
			errorOf(table.New[day, int](db, "named/").Count(ctx, table.Range[day]{From: new(day(someTime))})),
			errorOf(table.New[time.Time, int](db, "plain/").Count(ctx, table.Range[time.Time]{From: &someTime}))))
	})
}
