package matrix_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// closable is a kind of handle that can be closed, by its own method or with its DB. The outbox and
// the leveldb drop-in have such tests in their packages.
type closable struct {
	name string
	open func(t *testing.T, db *skiff.DB) (handle any, closeHandle func())
	// sequential means that the handle is not safe for concurrent use.
	sequential bool
}

// closedWithDB returns the open function of a handle that is closed by closing its DB.
func closedWithDB(open func(*testing.T, *skiff.DB) any) func(*testing.T, *skiff.DB) (any, func()) {
	return func(t *testing.T, db *skiff.DB) (any, func()) { return open(t, db), func() { db.Close() } }
}

var closables = []closable{
	{name: "DB", open: closedWithDB(func(_ *testing.T, db *skiff.DB) any { return db })},
	{name: "Cluster", open: closedWithDB(func(_ *testing.T, db *skiff.DB) any { return db.Cluster() })},
	{name: "Leases", open: closedWithDB(func(_ *testing.T, db *skiff.DB) any { return db.Leases() })},
	{name: "Table", open: closedWithDB(func(_ *testing.T, db *skiff.DB) any { return stringTable(db) })},
	{name: "mirror.Near", open: closedWithDB(func(_ *testing.T, db *skiff.DB) any { return mirror.DB(db, db, nil) })},

	{name: "Snapshot", open: openSnapshot},
	{name: "Transaction", open: openTransaction},
	{name: "Iterator", open: openIterator, sequential: true},
	{name: "Lease", open: openLease},
	{name: "Lock", open: openLock},
	{name: "Cache", open: openCache},
	{name: "bulk.Writer", open: openWriter},
	{name: "table.Writer", open: openTableWriter},
	{name: "Tx", open: openTx, sequential: true},
	{name: "table.Tx", open: openTableTx, sequential: true},
}

func stringTable(db *skiff.DB) *table.Table[string, string] { return table.New[string, string](db, "") }

func openSnapshot(t *testing.T, db *skiff.DB) (any, func()) {
	s, err := db.GetSnapshot()
	require.NoError(t, err)
	return s, s.Release
}

func openTransaction(t *testing.T, db *skiff.DB) (any, func()) {
	tr := clustertest.MustOpen(t, db)
	clustertest.MustPut(t, tr, "uncommitted", "")
	return tr, tr.Discard
}

func openIterator(_ *testing.T, db *skiff.DB) (any, func()) {
	it := db.NewIterator(nil, nil)
	it.First()
	return it, it.Release
}

func openLease(t *testing.T, db *skiff.DB) (any, func()) {
	l, err := db.NewLease(t.Context(), time.Minute)
	require.NoError(t, err)
	return l, func() { l.Close(t.Context()) }
}

func openLock(t *testing.T, db *skiff.DB) (any, func()) {
	l, err := lock.Take(t.Context(), db, "job", lock.Options{})
	require.NoError(t, err)
	return l, func() { l.Close(t.Context()) }
}

func openCache(t *testing.T, db *skiff.DB) (any, func()) {
	c, err := cache.Open(t.Context(), db, nil)
	require.NoError(t, err)
	return c, c.Close
}

// openInCallback returns the handle that run passes to its callback. Closing it lets run return.
func openInCallback[H any](run func(callback func(H) error) error) (handle H, closeHandle func()) {
	opened, closing, closed := make(chan H), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(closed)
		run(func(h H) error {
			opened <- h
			<-closing
			return nil
		})
	}()

	return <-opened, func() {
		close(closing)
		<-closed
	}
}

func openWriter(t *testing.T, db *skiff.DB) (any, func()) {
	return openInCallback(func(callback func(*bulk.Writer) error) error {
		return bulk.Run(t.Context(), db, func(_ context.Context, w *bulk.Writer) error { return callback(w) })
	})
}

func openTableWriter(t *testing.T, db *skiff.DB) (any, func()) {
	w, closeWriter := openWriter(t, db)
	return stringTable(db).WithWriter(w.(*bulk.Writer)), closeWriter
}

func openTx(t *testing.T, db *skiff.DB) (any, func()) {
	return openInCallback(func(callback func(*skiff.Tx) error) error { return db.Update(t.Context(), callback) })
}

func openTableTx(t *testing.T, db *skiff.DB) (any, func()) {
	tx, closeTx := openTx(t, db)
	return stringTable(db).WithTx(tx.(*skiff.Tx)), closeTx
}

// onNodeAndClient runs a test with a node's DB and a client's, each in a cluster with the key "k".
func onNodeAndClient(t *testing.T, name string, test func(t *testing.T, c *skifftest.Cluster, db *skiff.DB)) {
	for kind, open := range map[string]func(*skifftest.Cluster) *skiff.DB{
		"node":   func(c *skifftest.Cluster) *skiff.DB { return c.Node(0).DB() },
		"client": func(c *skifftest.Cluster) *skiff.DB { return c.Client() },
	} {
		t.Run(name+"/"+kind, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 1)
				c.SetLinks(skifftest.Link{Delay: time.Millisecond}) // keeps a client's calls in flight
				db := open(c)
				defer db.Close()

				clustertest.MustPut(t, db, "k", `"stored"`)
				test(t, c, db)
			})
		})
	}
}

func wantNoWrite(t *testing.T, c *skifftest.Cluster, calls func()) {
	t.Helper()
	before, err := c.Node(0).Checksum(t.Context())
	require.NoError(t, err)

	calls()

	after, err := c.Node(0).Checksum(t.Context())
	require.NoError(t, err)
	if after.Sum != before.Sum {
		t.Errorf("the checksum is %v, want %v as before the calls", after, before)
	}
}

func TestClosedHandlesChangeNothing(t *testing.T) {
	for _, h := range closables {
		onNodeAndClient(t, h.name, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
			handle, closeHandle := h.open(t, db)
			closeHandle()
			wantNoWrite(t, c, func() { clustertest.CallEachMethod(t, handle, db) })
		})
	}
}

func TestClosedHandlesNeedNoCluster(t *testing.T) {
	for _, h := range closables {
		onNodeAndClient(t, h.name, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
			handle, closeHandle := h.open(t, db)
			closeHandle()
			c.Stop(0)
			clustertest.CallEachMethod(t, handle, db)
		})
	}
}

func TestHandlesThatOutliveTheirDB(t *testing.T) {
	for _, h := range closables {
		onNodeAndClient(t, h.name, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
			handle, closeHandle := h.open(t, db)
			defer closeHandle()
			require.NoError(t, db.Close())
			wantNoWrite(t, c, func() { clustertest.CallEachMethod(t, handle, db) })
		})
	}
}

func TestCallsDuringClose(t *testing.T) {
	for _, h := range closables {
		if h.sequential {
			continue
		}
		onNodeAndClient(t, h.name, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
			tx, closeTx := openTx(t, db) // for Table.WithTx
			closeTx()

			handle, closeHandle := h.open(t, db)
			clustertest.CallEachMethodDuring(t, handle, closeHandle, db, tx)
		})
	}
}

func TestMethodsOfStoppedNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()
		node := c.Node(0)
		subscription := node.Subscribe(1)

		clustertest.CallEachMethodDuring(t, subscription, subscription.Close)
		clustertest.CallEachMethodDuring(t, node, func() { c.Stop(0) })
		for _, handle := range []any{subscription, node, node.DB()} {
			clustertest.CallEachMethod(t, handle)
		}
		if node.Err() == nil {
			t.Error("the node runs again, want it stopped")
		}
	})
}

// Mirrors and links have no Close. They run until their context is done, or a DB is closed.
func TestMirrorsAndLinksStopWithAClosedDB(t *testing.T) {
	testmode.OnlyFull(t)
	for name, run := range map[string]func(ctx context.Context, db, other *skiff.DB) error{
		"source of a mirror": func(ctx context.Context, db, other *skiff.DB) error {
			return mirror.Run(ctx, db, mirror.Cluster(other), mirror.Options{})
		},
		"target of a mirror": func(ctx context.Context, db, other *skiff.DB) error {
			return mirror.Run(ctx, other, mirror.Cluster(db), mirror.Options{Into: []byte("copy/")})
		},
		"link": func(ctx context.Context, db, other *skiff.DB) error {
			return link.Run(ctx, db, other, link.Options{})
		},
	} {
		onNodeAndClient(t, name, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
			other := skifftest.New(t, 1).Client()
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()

			time.AfterFunc(time.Minute, func() { db.Close() })
			for _, closed := range []string{"during", "before"} {
				if err := run(ctx, db, other); !errors.Is(err, leveldb.ErrClosed) || ctx.Err() != nil {
					t.Errorf("closed %s the run: got %v and %v, want ErrClosed in time", closed, err, ctx.Err())
				}
			}
		})
	}
}
