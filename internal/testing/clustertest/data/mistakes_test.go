package data_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
)

// These tests cover common programming mistakes by users of the API.

func putKeys(t *testing.T, db *skiff.DB, n, size int) {
	t.Helper()
	batch := new(leveldb.Batch)
	for i := range n {
		batch.Put(fmt.Appendf(nil, "k/%05d", i), bytes.Repeat([]byte{byte(i)}, size))
	}
	require.NoError(t, db.Write(batch, nil))
}

func openViews(t *testing.T, db *skiff.DB) int {
	t.Helper()
	stats, err := db.NodeStats(t.Context())
	require.NoError(t, err)
	return stats.Views.Process.Open + stats.Views.Clients.Open
}

// If an iterator fails during a transaction, the transaction fails too, unless the function has
// checked the iterator's error. A partial scan must not pass for a complete scan.
func TestUncheckedIteratorError(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.Dial(clustertest.New(t, 1, clustertest.InMemory))

		putKeys(t, db, 5000, 100)
		for name, run := range map[string]func(context.Context, func(*skiff.Tx) error) error{"view": db.View, "update": db.Update} {
			for _, checks := range []string{"never", "too early", "afterwards"} {
				ctx, cancel := context.WithCancel(t.Context())
				err := run(ctx, func(tx *skiff.Tx) error {
					it := tx.NewIterator(nil)
					defer it.Release()
					for it.Next() {
						cancel()
						if checks == "too early" {
							_ = it.Error()
						}
					}
					if checks == "afterwards" && it.Error() == nil {
						t.Error("the iterator has not failed")
					}
					return nil
				})
				cancel()

				if want := checks != "afterwards"; errors.Is(err, context.Canceled) != want || (err != nil) != want {
					t.Errorf("%s that checks %s: got %v, want context.Canceled, or success if it checks afterwards", name, checks, err)
				}
			}
		}

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		tr := clustertest.MustOpen(t, db.WithContext(ctx))
		it := tr.NewIterator(nil, nil)
		for it.Next() {
			cancel()
		}
		it.Release()
		if err := tr.Commit(); !errors.Is(err, skiff.ErrNotApplied) || !errors.Is(err, context.Canceled) {
			t.Errorf("commit: got %v, want ErrNotApplied and context.Canceled", err)
		}
	})
}

// Read views that the caller forgot to release are released after a garbage collection. Views that
// are still reachable stay open.
func TestForgottenRelease(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		putKeys(t, db, 10, 100)

		snapshot := func() *skiff.Snapshot {
			s, err := db.GetSnapshot()
			require.NoError(t, err)
			return s
		}

		forget := func() (key, value []byte) {
			db.NewKeyIterator(nil, nil).Next()
			snapshot().NewIterator(nil, nil).Next()
			tr, err := db.OpenTransaction()
			require.NoError(t, err)
			tr.NewIterator(nil, nil).Next()
			it := db.NewIterator(nil, nil)
			it.Last()
			return it.Key(), it.Value()
		}
		key, value := forget()
		iterator, extension := snapshot().NewIterator(nil, nil), snapshot().Extension("e")

		collect := func(open int) {
			t.Helper()
			for try := 0; openViews(t, db) != open; try++ {
				if try == 90 {
					t.Fatalf("%d views are open, want %d", openViews(t, db), open)
				}
				runtime.GC()
				time.Sleep(3 * time.Second) // simulated time
			}
		}

		collect(2)
		if !iterator.Next() {
			t.Errorf("an iterator that is still in use: %v", iterator.Error())
		}
		if _, err := extension.Has(key, nil); err != nil {
			t.Errorf("a snapshot that is still in use: %v", err)
		}

		collect(0)
		putKeys(t, db, 10, 50)
		if string(key) != "k/00009" || !bytes.Equal(value, bytes.Repeat([]byte{9}, 100)) {
			t.Errorf("the pair of a forgotten iterator has changed to %q, %q, want k/00009 with 100 bytes of 9", key, value)
		}
	})
}

func TestForgottenReleaseWarnsOnce(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		node := clustertest.New(t, 1, clustertest.InMemory).Node(0)
		warnings := node.Subscribe(100, skiff.KindWarning)
		for range 2 {
			node.DB().NewIterator(nil, nil)
			for try := 0; try < 90 && openViews(t, node.DB()) > 0; try++ {
				runtime.GC()
				time.Sleep(3 * time.Second) // simulated time
			}
		}
		if w := clustertest.NextOf[skiff.Warning](t, warnings); !strings.Contains(w.Err.Error(), "missing Release: an iterator") ||
			len(warnings.C) > 0 {
			t.Errorf("got warning %v and %d more, want one about a missing Release", w.Err, len(warnings.C))
		}
	})
}

// Transactions beyond a client's limit of open views wait for a free slot, even for longer than
// RequestTimeout.
func TestManyTransactionsOfOneClient(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.Dial(clustertest.New(t, 1, clustertest.InMemory))
		for range 24 { // these take no slot
			s, err := db.GetSnapshot()
			require.NoError(t, err)
			defer s.Release()
		}

		var updating sync.WaitGroup
		for i := range 3100 {
			updating.Go(func() {
				if err := db.Update(t.Context(), func(tx *skiff.Tx) error {
					time.Sleep(7 * time.Second)
					return tx.Put(fmt.Append(nil, i), nil)
				}); err != nil {
					t.Error(err)
				}
			})
		}

		updating.Wait()
	})
}

// Nested transactions fail at the limit of open views instead of deadlocking. If no view closes,
// the holders of the slots may be waiting for the caller.
func TestNestedViewsDoNotDeadlock(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.Dial(clustertest.New(t, 1, clustertest.InMemory))
		depth := 0
		var nest func(*skiff.Tx) error
		nest = func(tx *skiff.Tx) error {
			if _, err := tx.Has(nil); err != nil { // opens the view
				return err
			}
			depth++
			return db.View(t.Context(), nest)
		}
		begun := time.Now()
		err := db.View(t.Context(), nest)
		if !errors.Is(err, skiff.ErrRejected) || !errors.Is(err, skiff.ErrViewLost) {
			t.Errorf("got %v, want ErrRejected and ErrViewLost", err)
		}
		if strings.Contains(err.Error(), "view lost") {
			t.Errorf("got %q, although no view is lost", err)
		}
		if depth != 1024 { // protocol.MaxViews
			t.Errorf("the nesting stopped at depth %d, want 1024", depth)
		}
		if took := time.Since(begun); took > time.Minute {
			t.Errorf("the call took %v, want at most a minute", took)
		}
	})
}

// All handles of a node share their TTL leases, because a request handler may call Node.DB for each
// request.
func TestHandlesOfANodeShareLeases(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		node := clustertest.New(t, 1, clustertest.InMemory).Node(0)
		for i := range 20 {
			db := node.DB()
			clustertest.MustPut(t, db.WithTTL(time.Hour), fmt.Sprint(i), "")
			require.NoError(t, db.Close())
		}
		leases := 0
		for _, err := range node.DB().Leases().All(t.Context()) {
			require.NoError(t, err)
			leases++
		}
		if leases != 1 {
			t.Errorf("%d leases, want 1", leases)
		}
	})
}

// Close stops watches immediately, and stops renewing locks so that they expire.
func TestCloseWithOpenWatchAndLock(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		l, err := lock.Take(t.Context(), db, "l", lock.Options{TTL: 3 * time.Second})
		require.NoError(t, err)
		defer l.Close(t.Context())

		ended := make(chan error, 1)
		go func() {
			for _, err := range db.Watch(t.Context(), nil) {
				if err != nil {
					ended <- err
				}
			}
		}()
		synctest.Wait()

		require.NoError(t, db.Close())
		closed := time.Now()
		if err := <-ended; err != leveldb.ErrClosed || time.Since(closed) > 0 {
			t.Errorf("the watch returned after %v with %v, want ErrClosed immediately", time.Since(closed), err)
		}

		select {
		case <-l.Context().Done():
		case <-time.After(3 * time.Second):
			t.Error("the lock is still renewed")
		}
	})
}

func TestPanicInTheLoopOfAWatch(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		putKeys(t, db, 10, 1)
		for name, option := range map[string]skiff.WatchOption{"state": skiff.WithState(), "resync": skiff.WithResync()} {
			func() {
				defer func() { _ = recover() }()
				for range db.Watch(t.Context(), nil, option) {
					panic("in the loop")
				}
			}()
			time.Sleep(time.Second) // simulated time; a client closes views asynchronously
			if n := openViews(t, db); n != 0 {
				t.Errorf("%s: %d views are open, want 0", name, n)
			}
		}
	})
}
