package table_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type embeddedTime struct{ time.Time }

func TestDeleteRangeKeepsRowsOutsideItsTimes(t *testing.T) {
	type nested struct{ embeddedTime }
	type timeFirst = table.Pair[embeddedTime, int]
	type timeSecond = table.Pair[string, embeddedTime]
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		testTimeBounds(t, db, func(at embeddedTime) embeddedTime { return at })
		testTimeBounds(t, db, func(at embeddedTime) nested { return nested{at} })
		testTimeBounds(t, db, func(at embeddedTime) timeFirst { return timeFirst{at, 1} })
		testTimeBounds(t, db, func(at embeddedTime) timeSecond { return timeSecond{"a", at} })
	})
}

// testTimeBounds deletes the rows from 06:00 to noon. As text, all its keys are in that range.
func testTimeBounds[K any](t *testing.T, db *skiff.DB, keyOf func(embeddedTime) K) {
	key := func(clock string) K {
		at, err := time.Parse(time.RFC3339, "2026-01-02T"+clock)
		require.NoError(t, err)
		return keyOf(embeddedTime{at})
	}

	kept := map[string]bool{
		"06:00:00Z": false, "11:59:59.9Z": false, "09:00:00+01:00": false,
		"12:00:00.5Z": true, "08:00:00-05:00": true, "07:00:00-05:00": true, "07:00:00+02:00": true,
	}
	ctx, events := t.Context(), table.New[K, int](db, "event/")
	morning := table.Range[K]{From: new(key("06:00:00Z")), To: new(key("12:00:00Z"))}

	for name, deleteMorning := range map[string]func() (int64, error){
		"table": func() (int64, error) { return events.DeleteRange(ctx, morning) },
		"transaction": func() (deleted int64, err error) {
			err = db.Update(ctx, func(tx *skiff.Tx) (err error) {
				deleted, err = events.WithTx(tx).DeleteRange(morning)
				return err
			})
			return deleted, err
		},
	} {
		for clock := range kept {
			require.NoError(t, events.Put(ctx, key(clock), 1))
		}

		deleted, err := deleteMorning()
		require.NoError(t, err)
		equal(t, name+": deleted rows", deleted, 3)

		for clock, want := range kept {
			got, err := events.Has(ctx, key(clock))
			require.NoError(t, err)
			equal(t, fmt.Sprintf("%s: %T of %s exists", name, *morning.To, clock), got, want)
		}

		require.NoError(t, errorOf(events.DeleteRange(ctx, table.Range[K]{})))
		wantCount(t, events, 0)
	}
}

func TestEmbeddedTimeWarnsOncePerTable(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		var log strings.Builder
		ctx, key := t.Context(), embeddedTime{someTime}
		options := skiff.DialOptions{Transport: c.Transport("app"), Logger: slog.New(slog.NewTextHandler(&log, nil))}
		db, err := skiff.Dial(ctx, []string{c.Address(0)}, options)
		require.NoError(t, err)

		for range 2 {
			require.NoError(t, table.New[embeddedTime, int](db, "written/").
				WithKeys(&table.Ordered[embeddedTime]{}).Put(ctx, key, 1))
			wantCount(t, table.New[table.Pair[string, embeddedTime], int](db, "counted/"), 0)
			require.NoError(t, table.New[embeddedTime, int](db, "codec/").
				WithKeys(table.JSON[embeddedTime]{}).Put(ctx, key, 1))
			require.NoError(t, table.New[Day, int](db, "named/").Put(ctx, Day(someTime), 1))
			require.NoError(t, table.New[time.Time, int](db, "plain/").Put(ctx, someTime, 1))
		}
		for user := range 200 {
			require.NoError(t, errorOf(table.New[embeddedTime, int](db, fmt.Sprint(user, "/")).Key(key)))
		}
		require.NoError(t, db.Close())

		for text, want := range map[string]int{
			"written/": 1, "counted/": 1, "codec/": 0, "named/": 0, "plain/": 0,
			"type Stamp time.Time": 100, "must be copied": 100,
		} {
			equal(t, "warnings with "+text, strings.Count(log.String(), text), want)
		}
	})
}
