package watch_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// sequence starts a loop, and yields nil for each item, or its error.
type sequence func(ctx context.Context) iter.Seq[error]

// A worker may range over a sequence under its lock's context. Once that is done, buffered items
// must not arrive, since another worker may hold the lock.
func TestSequencesStopWithTheirContext(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		for name, open := range allSequences(t, db) {
			cancelAt := []int{1, 2} // a watch reads ahead only after its first item
			if name == "lock.Holders" {
				cancelAt = []int{1} // the holders do not change
			}
			if name == "Table.Watch, WithResync" {
				cancelAt = []int{1 + chunkRows} // the Reset and the first chunk, which is never split
			}
			for _, n := range cancelAt {
				rest := itemsAfterCancel(t, open, n)
				if len(rest) != 1 || !errors.Is(rest[0], context.Canceled) {
					t.Errorf("%s, canceled at item %d: got %d more items, beginning with %v; want only context.Canceled",
						name, n, len(rest), rest[:min(len(rest), 1)])
				}
			}
		}
	})
}

// allSequences fills db, and returns each public function that takes a context and returns a
// sequence. The scans of a table's Tx share the code of Table.Scan.
func allSequences(t *testing.T, db *skiff.DB) map[string]sequence {
	ctx := clustertest.Context(t)
	createConflicts(t, db, "a", "b", "c")
	jobs := table.New[string, int](db, "jobs/")
	_, err := jobs.PutAll(ctx, numberedRows(2500)) // three chunks of a snapshot
	require.NoError(t, err)
	beforeSmallCommits := skiff.AfterVersion(currentVersion(t, db))
	for i := range 5 {
		require.NoError(t, jobs.Put(ctx, "job", i))
		_, err := db.Leases().Grant(ctx, time.Hour)
		require.NoError(t, err)
	}
	snapshot, err := db.GetSnapshot()
	require.NoError(t, err)
	t.Cleanup(snapshot.Release)

	watch := func(o skiff.WatchOption) sequence {
		return func(ctx context.Context) iter.Seq[error] { return errorsOf(db.Watch(ctx, nil, o)) }
	}
	watchTable := func(o skiff.WatchOption) sequence {
		return func(ctx context.Context) iter.Seq[error] { return errorsOf(jobs.Watch(ctx, o)) }
	}
	var all table.Range[string]
	return map[string]sequence{
		"DB.Watch":                watch(beforeSmallCommits),
		"DB.Watch, WithState":     watch(skiff.WithState()),
		"DB.Watch, WithResync":    watch(skiff.WithResync()),
		"Table.Watch":             watchTable(beforeSmallCommits),
		"Table.Watch, WithState":  watchTable(skiff.WithState()),
		"Table.Watch, WithResync": watchTable(skiff.WithResync()),
		"Table.Scan":              func(ctx context.Context) iter.Seq[error] { return errorsOf(jobs.Scan(ctx, all)) },
		"Table.ScanAfter":         func(ctx context.Context) iter.Seq[error] { return errorsOf(jobs.ScanAfter(ctx, "", all)) },
		"Snapshot.ScanVersioned":  func(ctx context.Context) iter.Seq[error] { return errorsOf(snapshot.ScanVersioned(ctx, nil)) },
		"Leases.All":              func(ctx context.Context) iter.Seq[error] { return errorsOf(db.Leases().All(ctx)) },
		"lock.Holders":            func(ctx context.Context) iter.Seq[error] { return errorsOf(lock.Holders(ctx, db, "job")) },
		"link.Conflicts": func(ctx context.Context) iter.Seq[error] {
			return errorsOf(link.Conflicts(ctx, db, false /* follow */))
		},
	}
}

// createConflicts logs a conflict of a link for each key. The deletions lose, so that listing the
// conflicts needs no further read, which would notice a cancellation by itself.
func createConflicts(t *testing.T, db *skiff.DB, keys ...string) {
	t.Helper()
	ctx := clustertest.Context(t)
	partner := skifftest.New(t, 1).Client()
	for _, key := range keys {
		clustertest.MustPut(t, db, key, "first")
	}
	require.NoError(t, link.Sync(ctx, db, partner, link.Options{}))
	for _, key := range keys {
		require.NoError(t, db.Delete([]byte(key), nil))
		time.Sleep(2 * time.Second)
		clustertest.MustPut(t, partner, key, "later")
	}
	require.NoError(t, link.Sync(ctx, db, partner, link.Options{}))
}

// itemsAfterCancel cancels a sequence's context in the loop body of item number n, counted from 1.
// It returns the errors of the items that follow.
func itemsAfterCancel(t *testing.T, open sequence, n int) (rest []error) {
	t.Helper()
	ctx, cancel := context.WithCancel(clustertest.Context(t))
	defer cancel()
	seen := 0
	for err := range open(ctx) {
		seen++
		switch {
		case seen > n:
			rest = append(rest, err)
		case err != nil:
			t.Fatal(err)
		case seen == n:
			time.Sleep(time.Second) // the buffers fill
			cancel()
		}
	}
	return rest
}

// A consumer applies the changes of a commit atomically, so a cancellation must not split it.
func TestCanceledTableWatchFinishesItsCommit(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		jobs := table.New[string, int](db, "jobs/")
		start := skiff.AfterVersion(currentVersion(t, db))
		for range 2 { // two commits of three changes
			_, err := jobs.PutAll(clustertest.Context(t), numberedRows(3))
			require.NoError(t, err)
		}
		watch := func(ctx context.Context) iter.Seq[error] { return errorsOf(jobs.Watch(ctx, start)) }
		const firstChange = 2 // after the progress notification
		rest := itemsAfterCancel(t, watch, firstChange)
		switch {
		case len(rest) != 3:
			t.Errorf("got %v, want three items: the commit's other two changes, and context.Canceled", rest)
		case rest[0] != nil || rest[1] != nil:
			t.Errorf("the first two items have the errors %v, want the commit's other two changes", rest[:2])
		case !errors.Is(rest[2], context.Canceled):
			t.Errorf("the last item is %v, want context.Canceled", rest[2])
		}
	})
}

func errorsOf[T any](items iter.Seq2[T, error]) iter.Seq[error] {
	return func(yield func(error) bool) {
		for _, err := range items {
			if !yield(err) {
				return
			}
		}
	}
}

func currentVersion(t *testing.T, db *skiff.DB) uint64 {
	t.Helper()
	snapshot, err := db.GetSnapshot()
	require.NoError(t, err)
	defer snapshot.Release()
	version, err := snapshot.Version()
	require.NoError(t, err)
	return version
}

func numberedRows(n int) iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for i := range n {
			if !yield(fmt.Sprint(i), i) {
				return
			}
		}
	}
}
