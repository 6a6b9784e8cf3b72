package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestIdleViewsTimeOut checks that a node closes a client's idle read views, which would keep
// overwritten data on disk. Later reads return the reason. A slow reader is not interrupted.
func TestIdleViewsTimeOut(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const timeout, keys = time.Minute, 30
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.ViewTimeout = true, timeout })
		db := clustertest.DialFrom(t, c, c.Addrs...)
		for i := range keys { // they fit in one fetch of an iterator
			clustertest.MustPut(t, db, fmt.Sprintf("%02d", i), "v")
		}

		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		defer snapshot.Release()
		forgotten, slow := db.NewIterator(nil, nil), db.NewIterator(nil, nil)
		defer forgotten.Release()
		defer slow.Release()
		tr := clustertest.MustOpen(t, db)
		defer tr.Discard()
		wantViews(t, c, 4, 0)

		for n := range keys {
			if !slow.Next() {
				t.Fatalf("the slow reader got %d keys: %v", n, slow.Error())
			}
			time.Sleep(timeout * 3 / 4)
		}
		wantViews(t, c, 1, keys*timeout*3/4)
		if slow.Next() || !slow.First() { // past the end the buffer is empty, so First needs a request
			t.Errorf("the slow reader: want no key after the last, and then a successful First; error: %v", slow.Error())
		}

		_, getErr := snapshot.Get([]byte("00"), nil)
		_, trErr := tr.Get([]byte("00"), nil)
		forgotten.Last()
		for what, err := range map[string]error{"snapshot": getErr, "transaction": trErr, "iterator": forgotten.Error()} {
			if !errors.Is(err, skiff.ErrViewLost) || !strings.Contains(err.Error(), "it was idle for 1m0s") {
				t.Errorf("%s: got %v, want ErrViewLost with 'it was idle for 1m0s'", what, err)
			}
		}

		slow.Release()
		clustertest.Until(t, "the last view has gone", func() bool { return c.Node(0).Stats().Views.Clients.Open == 0 })
	})
}

// TestClientIteratorMoves compares a client's iterators with its node's iterators, for random moves and
// ranges. Some ranges fit in one reply, and others need several.
func TestClientIteratorMoves(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clustertest.New(t, 1, clustertest.InMemory)
	db := clustertest.Dial(c)

	random := rand.New(rand.NewPCG(clustertest.Seed(t), 0))
	key := func() []byte {
		if random.IntN(20) == 0 {
			return []byte{}
		}
		return fmt.Appendf(nil, "%02d", random.IntN(100))
	}
	for range 60 {
		clustertest.MustPut(t, db, string(key()), strings.Repeat("v", random.IntN(4000)))
	}

	for range 200 {
		keys := &util.Range{Start: key(), Limit: key()}
		if random.IntN(3) == 0 {
			keys = nil
		}
		remote, local := db.NewIterator(keys, nil), c.Node(0).DB().NewIterator(keys, nil)

		var moves []string
		for range 30 {
			to := key()
			name := []string{"First", "Last", "Next", "Next", "Prev", "Prev", "Seek"}[random.IntN(7)]
			moves = append(moves, name)
			move := map[string]func(iterator.Iterator) bool{
				"First": iterator.Iterator.First, "Last": iterator.Iterator.Last,
				"Next": iterator.Iterator.Next, "Prev": iterator.Iterator.Prev,
				"Seek": func(it iterator.Iterator) bool { return it.Seek(to) },
			}[name]
			if got, want := move(remote), move(local); got != want ||
				!bytes.Equal(remote.Key(), local.Key()) || !bytes.Equal(remote.Value(), local.Value()) {
				t.Fatalf("range %s, %v, the last one to %s: %v at %q, want %v at %q; %v",
					keys, moves, to, got, remote.Key(), want, local.Key(), remote.Error())
			}
		}

		remote.Release()
		local.Release()
	}
}

// TestClientIteratorSeeks checks that a seek fetches little more than it needs, even after a long scan.
// A seek within the buffered pairs sends no request, but keeps the view open.
func TestClientIteratorSeeks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const timeout, keys = time.Minute, 4000
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.ViewTimeout = true, timeout })
		db := clustertest.DialFrom(t, c, c.Addrs...)
		var batch leveldb.Batch
		for i := range keys {
			batch.Put(fmt.Appendf(nil, "%04d", 2*i), make([]byte, 1000))
		}
		require.NoError(t, db.Write(&batch, nil))

		var received atomic.Int64
		c.Net.OnWrite(func(from, _ string, bytes int) {
			if from == c.Addrs[0] {
				received.Add(int64(bytes))
			}
		})

		it := db.NewIterator(nil, nil)
		defer it.Release()
		seek := func(key, want string) {
			t.Helper()
			if !it.Seek([]byte(key)) || string(it.Key()) != want {
				t.Fatalf("seek %s: at %s, want %s, %v", key, it.Key(), want, it.Error())
			}
		}

		for name, move := range map[string]func(i int) bool{
			"Seek":  func(i int) bool { return it.Seek(fmt.Appendf(nil, "%04d", 7919*i%(2*keys))) },
			"First": func(int) bool { return it.First() },
			"Last":  func(int) bool { return it.Last() },
		} {
			for ok := it.First(); ok; ok = it.Next() {
			}
			received.Store(0)
			for i := range 100 {
				if !move(i) {
					t.Fatal(name, it.Error())
				}
			}
			if got := received.Load(); got > 100*(20<<10) {
				t.Errorf("100 times %s: got %d bytes, want about 16 KiB for each, and at most 20 KiB", name, got)
			}
		}

		seek("1000", "1000")
		received.Store(0)
		for range 10 {
			seek("1009", "1010")
			seek("1000", "1000")
			seek("1010", "1010")
		}
		if got := received.Load(); got != 0 {
			t.Errorf("seeks among the pairs of the iterator: %d bytes, want none", got)
		}

		for range 10 {
			time.Sleep(timeout * 3 / 4)
			seek("1004", "1004")
		}
		seek("7000", "7000") // this needs the view
	})
}

// TestClientIteratorPrefetch checks that a long scan prefetches the next pairs while the caller works,
// and that a short scan does not. Prefetched pairs are discarded after the iterator is
// repositioned, or its context is canceled.
func TestClientIteratorPrefetch(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const keys, valueSize = 400, 16 << 10 // 64 values fill the largest chunk
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := clustertest.DialFrom(t, c, c.Addrs...)
		var batch leveldb.Batch
		for i := range keys {
			batch.Put(fmt.Appendf(nil, "%03d", i), make([]byte, valueSize))
		}
		require.NoError(t, db.Write(&batch, nil))

		var received atomic.Int64
		c.Net.OnWrite(func(from, _ string, bytes int) {
			if from == c.Addrs[0] {
				received.Add(int64(bytes))
			}
		})

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		it := db.WithContext(ctx).NewIterator(nil, nil)
		defer it.Release()
		at := -1
		walk := func(move func() bool, step, to int) {
			t.Helper()
			for at != to {
				if at += step; !move() || string(it.Key()) != fmt.Sprintf("%03d", at) {
					t.Fatalf("at %q, want %03d; %v", it.Key(), at, it.Error())
				}
			}
			synctest.Wait()
		}

		walk(it.Next, 1, 52) // the last pair of the growing chunks, which have 1, 4, 16 and 32 values
		if values := received.Load() / valueSize; values != 53 {
			t.Errorf("%d values were sent for a scan of 53, want 53 (no prefetch)", values)
		}

		walk(it.Next, 1, 53)
		if values := received.Load() / valueSize; values != 53+2*64 {
			t.Errorf("%d values were sent for a scan of 54, want 53 and two more chunks of 64", values)
		}

		walk(it.Next, 1, 200)
		walk(it.Prev, -1, 100)
		walk(it.Next, 1, 200)

		at = 10
		if !it.Seek([]byte("010")) {
			t.Fatal(it.Error())
		}
		walk(it.Next, 1, 100)

		cancel()
		for it.Next() {
			at++
		}
		if at >= 100+64 || !errors.Is(it.Error(), context.Canceled) {
			t.Errorf("after its context was canceled at pair 100, the iterator stopped at %d with %v, "+
				"want context.Canceled within one chunk of 64", at, it.Error())
		}
	})
}

// Close does not wait for an iterator's prefetch from a frozen node.
func TestCloseDuringPrefetch(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		var batch leveldb.Batch
		for i := range 200 {
			batch.Put(fmt.Appendf(nil, "%03d", i), make([]byte, 16<<10))
		}
		require.NoError(t, c.Node(0).DB().Write(&batch, nil))

		db, err := skiff.Dial(t.Context(), c.Addrs, skiff.DialOptions{Transport: c.Net.Host("client")})
		require.NoError(t, err)
		it := db.NewIterator(nil, nil)
		defer it.Release()
		for range 53 + 64 { // the last pair of the first full-size chunk
			it.Next()
		}
		synctest.Wait()

		c.Net.Freeze(c.Addrs[0])
		defer c.Net.Thaw(c.Addrs[0])
		if !it.Next() {
			t.Fatal(it.Error())
		}
		synctest.Wait()

		begun := time.Now()
		require.NoError(t, db.Close())
		if waited := time.Since(begun); waited > 0 {
			t.Errorf("Close has waited for %v, want 0", waited)
		}

		for it.Next() {
		}
		if it.Error() == nil {
			t.Error("the scan ends early without an error")
		}
	})
}

func wantViews(t *testing.T, c *clustertest.Cluster, open int, oldest time.Duration) {
	t.Helper()
	views := c.Node(0).Stats().Views
	if views.Clients.Open != open || views.Clients.Oldest < oldest || views.Process.Open != 0 {
		t.Errorf("open: %+v, want %d of clients, the oldest for %v", views, open, oldest)
	}
	if alive, err := c.Node(0).DB().GetProperty("leveldb.alivesnaps"); err != nil || alive != fmt.Sprint(open) {
		t.Errorf("the state has %s snapshots, %v, want %d", alive, err, open)
	}
}

// TestLocalViewsAreCounted checks the statistics of in-process read views, which do not time out.
// An iterator stays valid after its snapshot is released.
func TestLocalViewsAreCounted(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := c.Node(0).DB()
		clustertest.MustPut(t, db, "k", "v")

		want := func(open int, oldest time.Duration) {
			t.Helper()
			if got := c.Node(0).Stats().Views; got.Process != (skiff.OpenViews{Open: open, Oldest: oldest}) || got.Clients.Open != 0 {
				t.Errorf("open: %+v, want %d, the oldest for %v", got, open, oldest)
			}
		}
		want(0, 0)

		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		time.Sleep(time.Hour)
		it, other := snapshot.NewIterator(nil, nil), db.NewIterator(nil, nil)
		want(2, time.Hour)

		snapshot.Release()
		snapshot.Release()
		want(2, time.Hour)
		if !it.Next() || string(it.Value()) != "v" {
			t.Errorf("an iterator of a released snapshot: got %q, %v, want \"v\"", it.Value(), it.Error())
		}

		it.Release()
		it.Release()
		want(1, 0)
		other.Release()
		want(0, 0)
	})
}
