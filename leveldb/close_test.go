package leveldb

import (
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// onEachBackend runs a test in a bubble, with a database that has the key "k" in a table file.
// reopen opens the same path again.
func onEachBackend(t *testing.T, test func(t *testing.T, db *DB, reopen func() *DB)) {
	for _, backend := range []string{"local", "ActiveAll", "ActiveOne"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				defer time.Sleep(time.Minute) // goleveldb and exitGrace leave timers behind
				m := newMachinesOn(t, memnet.New(), 1)
				m.replicas[0].exclusive = backend == "ActiveOne"
				openFile := m.replicas[0].openFile
				if backend == "local" {
					openFile = OpenFile
				}

				var opened []*DB
				open := func() *DB {
					db, err := openFile(m.path(0, "db"), nil)
					require.NoError(t, err)
					opened = append(opened, db)
					return db
				}
				defer func() { opened[len(opened)-1].Close() }()

				db := open()
				clustertest.MustPut(t, db, "k", "stored")
				require.NoError(t, db.CompactRange(util.Range{}))
				test(t, db, open)
			})
		})
	}
}

// openViews returns a snapshot, an iterator and a transaction with a write, and a function that
// releases them.
func openViews(t *testing.T, db *DB) (views []any, release func()) {
	snapshot, err := db.GetSnapshot()
	require.NoError(t, err)
	it := db.NewIterator(nil, nil)
	tr, err := db.OpenTransaction()
	require.NoError(t, err)
	clustertest.MustPut(t, tr, "uncommitted", "")

	return []any{snapshot, it, tr}, func() {
		snapshot.Release()
		it.Release()
		tr.Discard()
	}
}

func TestReleasedViewsChangeNothing(t *testing.T) {
	onEachBackend(t, func(t *testing.T, db *DB, _ func() *DB) {
		views, release := openViews(t, db)
		release()

		for _, view := range views {
			clustertest.CallEachMethod(t, view)
		}
		clustertest.WantPairs(t, db, nil, "k=stored")
	})
}

func TestClosedDBLeavesItsSuccessorAlone(t *testing.T) {
	onEachBackend(t, func(t *testing.T, db *DB, reopen func() *DB) {
		views, release := openViews(t, db)
		defer release()
		require.NoError(t, db.Close())
		successor := reopen()

		for _, handle := range append(views, db) {
			clustertest.CallEachMethod(t, handle)
		}
		clustertest.MustPut(t, successor, "later", "stored")
		clustertest.WantPairs(t, successor, nil, "k=stored", "later=stored")
	})
}

func TestCallsDuringClose(t *testing.T) {
	onEachBackend(t, func(t *testing.T, db *DB, reopen func() *DB) {
		if _, isLocal := db.backend.(local); isLocal && testmode.Race {
			t.Skip("goleveldb's Close races with its CompactRange; see docs/internals/upstream.md")
		}

		clustertest.CallEachMethodDuring(t, db, func() { db.Close() })
		clustertest.MustPut(t, reopen(), "later", "stored")
	})
}

func TestCallsDuringRelease(t *testing.T) {
	onEachBackend(t, func(t *testing.T, db *DB, _ func() *DB) {
		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		clustertest.CallEachMethodDuring(t, snapshot, snapshot.Release)

		tr, err := db.OpenTransaction()
		require.NoError(t, err)
		clustertest.CallEachMethodDuring(t, tr, tr.Discard)

		clustertest.MustPut(t, db, "later", "stored")
	})
}
