package table_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type change = table.Change[int, int]

// watcher pulls the events of a watch.
type watcher[K, V any] struct {
	t    *testing.T
	next func() (table.Change[K, V], error, bool)
}

func watch[K, V any](t *testing.T, tb *table.Table[K, V], options ...skiff.WatchOption) watcher[K, V] {
	next, stop := iter.Pull2(tb.Watch(t.Context(), options...))
	t.Cleanup(stop)
	return watcher[K, V]{t, next}
}

// want checks the next events, and returns the last one.
func (w watcher[K, V]) want(events ...string) (c table.Change[K, V]) {
	w.t.Helper()
	for _, want := range events {
		var err error
		c, err, _ = w.next()
		require.NoError(w.t, err)

		got := c.Kind.String()
		switch c.Kind {
		case table.Put:
			got += fmt.Sprintf(" %v=%v", c.Key, c.Value)
		case table.Delete:
			got += fmt.Sprintf(" %v", c.Key)
		}
		if c.Previous != nil {
			got += fmt.Sprintf(" was %v", *c.Previous)
		}
		if c.Copy {
			got += " copy"
		}
		if c.More {
			got += " more"
		}
		if got != want {
			w.t.Fatalf("got %q, want %q", got, want)
		}
	}
	return c
}

// putRows writes the keys from 0 to n-1 in one commit.
func putRows(t *testing.T, db *skiff.DB, tb *table.Table[int, int], n int) {
	t.Helper()
	require.NoError(t, db.Update(t.Context(), func(tx *skiff.Tx) (err error) {
		for i := range n {
			err = errors.Join(err, tb.WithTx(tx).Put(i, i))
		}
		return err
	}))
}

func TestWatchResumesWithoutAGap(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, numbers := t.Context(), table.New[int, int](db, "n/")
		w := watch(t, numbers)
		start := w.want("progress")

		require.NoError(t, db.Put([]byte("other"), nil, nil))
		putRows(t, db, numbers, 2)
		require.NoError(t, numbers.Delete(ctx, 0))
		within, end := w.want("put 0=0 more"), w.want("put 1=1")
		w.want("delete 0", "progress")

		if end.Version <= start.Version || end.Version != within.Version || end.Time.IsZero() {
			t.Errorf("got %+v, %+v, %+v, want the last two at one later version, with a time", start, within, end)
		}

		watch(t, numbers, skiff.After(within.Cursor)).want("progress", "put 0=0 more", "put 1=1", "delete 0")
		watch(t, numbers, skiff.After(end.Cursor)).want("progress", "delete 0")
	})
}

func TestWatchWithState(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		numbers := table.New[int, int](db, "n/")
		putRows(t, db, numbers, 2)

		w := watch(t, numbers, skiff.WithState())
		equal(t, "cursor in the snapshot", w.want("put 0=0 copy more", "put 1=1 copy").Cursor, "")
		require.NoError(t, numbers.Put(t.Context(), 1, 10))
		w.want("progress", "put 1=10")
	})
}

func TestWatchResetsWhenTheSnapshotRestarts(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		numbers := table.New[int, int](c.Client(), "n/")
		putRows(t, c.Client(), numbers, 5000)
		w := watch(t, numbers, skiff.WithState())
		w.want("put 0=0 copy more")

		c.Kill(0)
		c.Restart(0)

		for got := (change{}); got.Kind != table.Reset; {
			var err error
			if got, err, _ = w.next(); err != nil || got.Kind == table.Progress {
				t.Fatalf("no reset before %+v, %v", got, err)
			}
		}
		w.want("put 0=0 copy more")
	})
}

func TestWatchWithResync(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		numbers := table.New[int, int](db, "n/")
		watch(t, numbers, skiff.WithResync()).want("reset copy", "progress")

		putRows(t, db, numbers, 1001) // two parts
		w := watch(t, numbers, skiff.WithResync(), skiff.After("00000000000000000000000000000000:1"))
		equal(t, "cursor of the reset", w.want("reset copy").Cursor, "")

		for i := range 999 {
			equal(t, "cursor in the first part", w.want(fmt.Sprintf("put %d=%d copy more", i, i)).Cursor, "")
		}

		part := w.want("put 999=999 copy")
		w.want("put 1000=1000 copy", "progress")
		watch(t, numbers, skiff.WithResync(), skiff.After(part.Cursor)).want("put 1000=1000 copy", "progress")
	})
}

// stopInSecondChunk writes the rows 0 to 1002, and watches them up to row 1000, which begins the
// snapshot's second chunk. It returns that row's cursor, which is still the one before the chunk.
func stopInSecondChunk(t *testing.T, db *skiff.DB, numbers *table.Table[int, int]) skiff.Cursor {
	t.Helper()
	putRows(t, db, numbers, 1003)

	w := watch(t, numbers, skiff.WithResync())
	w.want("reset copy")
	for range 1000 {
		_, err, _ := w.next()
		require.NoError(t, err)
	}
	return w.want("put 1000=1000 copy more").Cursor
}

func TestResumedSnapshotReportsDeletions(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		numbers := table.New[int, int](db, "n/")
		cursor := stopInSecondChunk(t, db, numbers)
		require.NoError(t, numbers.Delete(t.Context(), 1000))

		w := watch(t, numbers, skiff.WithResync(), skiff.After(cursor))
		w.want("delete 1000 copy", "put 1001=1001 copy more", "put 1002=1002 copy", "progress")
	})
}

// An empty cursor would restart the snapshot after a crash inside the first resumed chunk.
func TestResumedSnapshotKeepsItsCursor(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		numbers := table.New[int, int](db, "n/")
		cursor := stopInSecondChunk(t, db, numbers)

		w := watch(t, numbers, skiff.WithResync(), skiff.After(cursor))
		equal(t, "cursor in the first resumed chunk", w.want("put 1000=1000 copy more").Cursor, cursor)
	})
}

func TestWatchWithPrevious(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, blobs := t.Context(), table.New[int, []byte](db, "b/").WithValues(table.Raw{})
		require.NoError(t, db.Cluster().KeepPrevious(ctx, []byte("b/")))

		w := watch(t, blobs, skiff.WithPrevious())
		w.want("progress")

		require.NoError(t, errors.Join(blobs.Put(ctx, 7, nil), blobs.Put(ctx, 7, []byte{1}), blobs.Delete(ctx, 7)))
		w.want("put 7=[]", "put 7=[1] was []", "delete 7 was [1]")
	})
}

func TestWatchContinuesAfterADecodeError(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		const one = "n/00000000000000000001"
		ctx, numbers := t.Context(), table.New[int, int](db, "n/")
		require.NoError(t, db.Cluster().KeepPrevious(ctx, []byte("n/"), []byte("x")))
		w := watch(t, numbers, skiff.WithPrevious(), skiff.AndRange(util.BytesPrefix([]byte("x"))))
		w.want("progress")

		for _, test := range []struct {
			key, value string
			want       table.Row[int, int]
		}{
			{"n/x", "1", table.Row[int, int]{}},
			{"x", "1", table.Row[int, int]{}},
			{one, "{", table.Row[int, int]{Key: 1}},
			{one, "5", table.Row[int, int]{Key: 1, Value: 5}}, // only the previous value is invalid
		} {
			require.NoError(t, db.Put([]byte(test.key), []byte(test.value), nil))
			c, err, _ := w.next()
			wantDecodeError(t, err, test.key)
			if c.Cursor == "" || c.Key != test.want.Key || c.Value != test.want.Value {
				t.Errorf("case %+v: wrong key, value or cursor in %+v", test, c)
			}
		}

		require.NoError(t, numbers.Put(ctx, 1, 6))
		w.want("put 1=6 was 5")
	})
}

func TestWatchEndsWithItsContext(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		var cursors []skiff.Cursor
		var last error
		for c, err := range table.New[int, int](db, "n/").Watch(ctx) {
			cursors, last = append(cursors, c.Cursor), err
			cancel()
		}

		wantError(t, last, context.Canceled)
		equal(t, "cursors", cursors, []skiff.Cursor{cursors[0], cursors[0]})
	})
}

func watchRange[K, V any](
	t *testing.T, tb *table.Table[K, V], r table.Range[K], options ...skiff.WatchOption,
) watcher[K, V] {
	next, stop := iter.Pull2(tb.WatchRange(t.Context(), r, options...))
	t.Cleanup(stop)
	return watcher[K, V]{t, next}
}

func TestWatchOfOneTenant(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, files := t.Context(), table.New[tenantKey, int](db, "file/")
		putForAll := func(name string) {
			for _, tenant := range []string{"ada", "bob", "bobby"} {
				require.NoError(t, files.Put(ctx, tenantKey{tenant, name}, 1))
			}
		}
		bob := table.PairRange[string, string]("bob")
		putForAll("a")

		w := watchRange(t, files, bob, skiff.WithResync())
		w.want("reset copy", "put {bob a}=1 copy", "progress")
		putForAll("b")
		cursor := w.want("put {bob b}=1").Cursor

		putForAll("c")
		watchRange(t, files, bob, skiff.After(cursor)).want("progress", "put {bob c}=1")
		watchRange(t, files, table.PairRange[string, string]("eve"), skiff.WithResync()).want("reset copy", "progress")

		// The cursor of one range does not describe a copy of another.
		ada := table.PairRange[string, string]("ada")
		watchRange(t, files, ada, skiff.After(cursor), skiff.WithResync()).want("reset copy", "put {ada a}=1 copy more")
	})
}

func TestWatchOfUnusualRanges(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, numbers := t.Context(), table.New[string, int](db, "n/")
		require.NoError(t, numbers.Put(ctx, "a", 1))

		for _, r := range []table.Range[string]{{Limit: 1}, {Reverse: true}, {From: new("b"), To: new("a")}} {
			wantError(t, firstError(numbers.WatchRange(ctx, r)), skiff.ErrRejected)
		}

		added := skiff.AndRange(util.BytesPrefix([]byte("n/a")))
		w := watchRange(t, numbers, table.Range[string]{Prefix: "b"}, added, skiff.WithState())
		_, err, _ := w.next()
		wantDecodeError(t, err, "n/a")
	})
}
