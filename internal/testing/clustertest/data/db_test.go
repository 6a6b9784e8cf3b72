package data_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func cancelled() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// TestBatchIsAtomicOnEveryNode runs writers that set ten keys to the same value in one batch. No
// reader may see different values.
func TestBatchIsAtomicOnEveryNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const batches = 30
	c := clustertest.New(t, 3, clustertest.InMemory)
	client := clustertest.DialFrom(t, c, c.Addrs...)

	var writers, readers sync.WaitGroup
	var done atomic.Bool
	for _, db := range clustertest.Handles(c)[:2] {
		writers.Go(func() {
			for i := range batches {
				if err := writeTen(db, fmt.Sprint(i)); err != nil {
					t.Error(err)
				}
			}
		})
	}

	for _, db := range append(clustertest.Handles(c), client) {
		for _, consistency := range []skiff.Consistency{skiff.LinearizableReads, skiff.StaleReads} {
			db := db.WithConsistency(consistency)
			readers.Go(func() {
				for !done.Load() && !t.Failed() {
					if err := errors.Join(readTenBySnapshot(db), readTenByIterator(db)); err != nil {
						t.Error(err)
					}
				}
			})
		}
	}

	writers.Wait()
	done.Store(true)
	readers.Wait()
}

func writeTen(db *skiff.DB, value string) error {
	var b leveldb.Batch
	for i := range 10 {
		b.Put([]byte{byte(i)}, []byte(value))
	}
	return db.Write(&b, nil)
}

func readTenBySnapshot(db *skiff.DB) error {
	s, err := db.GetSnapshot()
	if err != nil {
		return err
	}
	defer s.Release()
	first, firstErr := s.Get([]byte{0}, nil)
	for i := range 10 {
		if v, err := s.Get([]byte{byte(i)}, nil); !bytes.Equal(v, first) || err != firstErr {
			return errors.Join(fmt.Errorf("key %d is %q, key 0 is %q", i, v, first), err, firstErr)
		}
	}
	return nil
}

func readTenByIterator(db *skiff.DB) error {
	it := db.NewIterator(nil, nil)
	defer it.Release()
	values := map[string]int{}
	for it.Next() {
		values[string(it.Value())]++
	}
	if len(values) > 1 {
		return fmt.Errorf("a mix of values: %v", values)
	}
	return it.Error()
}

// TestConsistencyOnIsolatedNode checks that on a node without a leader only stale reads succeed.
func TestConsistencyOnIsolatedNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		i := c.Follower()
		db, node := c.Node(i).DB(), c.Addrs[i]
		stale := db.WithConsistency(skiff.StaleReads)
		clustertest.MustPut(t, db, "k", "before")
		clustertest.WantValue(t, db, "k", "before") // the node has applied it
		c.Net.Partition(c.Addrs, c.Others(i))
		clustertest.MustPut(t, c.Node((i+1)%3).DB(), "k", "after")

		clustertest.WantValue(t, stale, "k", "before")
		if ok, err := stale.Has([]byte("k"), nil); !ok || err != nil {
			t.Errorf("stale Has: got %v, %v, want true", ok, err)
		}
		for _, consistency := range []skiff.Consistency{skiff.LinearizableReads, skiff.LeaseReads} {
			for _, read := range readCalls {
				err := read(db.WithConsistency(consistency).WithContext(clustertest.ShortContext(t)))
				clustertest.WantKinds(t, err, node, skiff.ErrNoLeader, context.DeadlineExceeded)
			}
		}

		c.Net.Heal()
		for _, consistency := range []skiff.Consistency{skiff.LinearizableReads, skiff.LeaseReads} {
			clustertest.WantValue(t, db.WithConsistency(consistency), "k", "after")
		}
		clustertest.WantValue(t, stale, "k", "after")
	})
}

// readCalls lists the calls that begin a read.
var readCalls = map[string]func(*skiff.DB) error{
	"Get": func(db *skiff.DB) error { _, err := db.Get([]byte("k"), nil); return err },
	"Has": func(db *skiff.DB) error { _, err := db.Has([]byte("k"), nil); return err },
	"NewIterator": func(db *skiff.DB) error {
		it := db.NewIterator(nil, nil)
		defer it.Release()
		if it.First() {
			return errors.New("it has a key")
		}
		return it.Error()
	},
	"GetSnapshot":     func(db *skiff.DB) error { _, err := db.GetSnapshot(); return err },
	"OpenTransaction": func(db *skiff.DB) error { _, err := db.OpenTransaction(); return err },
}

// TestLease checks that lease reads see all acknowledged writes on a healthy network.
func TestLease(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		dbs := append(clustertest.Handles(c), clustertest.DialFrom(t, c, c.Addrs...))
		for i, db := range dbs {
			value := fmt.Sprint(i)
			clustertest.MustPut(t, db, "k", value)
			for _, other := range dbs {
				clustertest.WantValue(t, other.WithConsistency(skiff.LeaseReads), "k", value)
			}
		}
	})
}

// TestReadConsensus checks that stale reads after it see everything acknowledged before it.
func TestReadConsensus(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		for i := range 30 {
			value := fmt.Sprint(i)
			clustertest.MustPut(t, c.Node(i%3).DB(), "k", value)
			reader := c.Node((i + 1) % 3)
			require.NoError(t, reader.ReadConsensus(clustertest.Context(t)))
			clustertest.WantValue(t, reader.DB().WithConsistency(skiff.StaleReads), "k", value)
		}

		i := c.Follower()
		c.Net.Partition(c.Addrs, c.Others(i))
		clustertest.WantKinds(t, c.Node(i).ReadConsensus(clustertest.ShortContext(t)), c.Addrs[i], skiff.ErrNoLeader)
		c.Net.Heal()
	})
}

// TestCancelledContext checks that calls with a cancelled context have no effect.
func TestCancelledContext(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		dbs := map[string]*skiff.DB{c.Addrs[0]: c.Node(c.WaitLeader()).DB(), c.Addrs[1]: c.Node(c.Follower()).DB()}
		client := clustertest.DialFrom(t, c, c.Addrs...)
		dbs["client"] = client

		for name, db := range dbs {
			clustertest.MustPut(t, db, "kept", "v")
			ended := db.WithContext(cancelled())

			for i := range 20 { // repeated, because a race would not fail each time
				key := fmt.Sprint(name, i)
				var b leveldb.Batch
				b.Put([]byte(key), nil)
				tr, err := db.OpenTransaction()
				require.NoError(t, err)
				clustertest.MustPut(t, tr, key, "v")
				tr.Discard()
				for call, err := range map[string]error{
					"Put":    ended.Put([]byte(key), nil, nil),
					"Write":  ended.Write(&b, nil),
					"Delete": ended.Delete([]byte("kept"), nil),
				} {
					if !errors.Is(err, skiff.ErrNotApplied) || !errors.Is(err, context.Canceled) {
						t.Fatalf("%s: got %v, want ErrNotApplied and context.Canceled", call, err)
					}
				}
			}

			for _, other := range dbs {
				clustertest.WantValue(t, other, "kept", "v")
				for i := range 20 {
					clustertest.WantAbsent(t, other, fmt.Sprint(name, i))
				}
			}
		}
	})
}

// TestContextOfATransaction checks that a transaction's calls use the context of the handle that
// opened it.
func TestContextOfATransaction(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := c.Node(0).DB()
		ctx, cancel := context.WithCancel(context.Background())
		tr, err := db.WithContext(ctx).OpenTransaction()
		require.NoError(t, err)
		clustertest.MustPut(t, tr, "k", "v")
		cancel()
		clustertest.WantKinds(t, tr.Commit(), c.Addrs[0], skiff.ErrNotApplied, context.Canceled)
		clustertest.WantAbsent(t, db, "k")
	})
}

// TestKindsOfWriteErrors partitions the leader while all nodes write with short timeouts. Each
// error is either ErrNotApplied or ErrUnknownOutcome, and must agree with the data after the
// partition heals.
func TestKindsOfWriteErrors(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		leader := c.WaitLeader()
		for _, db := range clustertest.Handles(c) {
			clustertest.MustPut(t, db, "begin", "") // opens the session of each node
		}
		c.Net.Partition(c.Addrs, c.Others(leader))

		var mu sync.Mutex
		outcomes := map[string]error{} // by key; each key is written once
		write := func(i int, timeout time.Duration) error {
			key := fmt.Sprintf("node %d, %v", i, timeout)
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			err := c.Node(i).DB().WithContext(ctx).Put([]byte(key), nil, nil)
			mu.Lock()
			defer mu.Unlock()
			outcomes[key] = err
			return err
		}

		clustertest.WantKinds(t, write(leader, 20*time.Millisecond), c.Addrs[leader], skiff.ErrUnknownOutcome)

		var wg sync.WaitGroup
		for i := range c.Nodes {
			for timeout := time.Millisecond; timeout < time.Second; timeout = timeout * 3 / 2 {
				wg.Go(func() { _ = write(i, timeout) }) // checked below
			}
		}
		wg.Wait()

		for c.Node(leader).Leader() != "" { // until it has stepped down
			_ = c.Node(leader).DB().WithContext(clustertest.ShortContext(t)).Delete([]byte("begin"), nil) // may fail
		}
		clustertest.WantKinds(t, write(leader, 101*time.Millisecond), c.Addrs[leader], skiff.ErrNotApplied, skiff.ErrNoLeader)

		c.Net.Heal()
		c.CheckOutcomes(outcomes)
	})
}

// TestErrorsNameOperationAndNode checks the operation and the node in the errors of all methods on
// all nodes.
func TestErrorsNameOperationAndNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, clustertest.InMemory)
		db := c.StartWithoutLeader(1).DB()

		ops := map[string]string{
			"Get": "get", "Has": "has", "NewIterator": "iterate",
			"GetSnapshot": "open snapshot", "OpenTransaction": "open transaction",
		}
		check := func(call, op string, err error, kinds ...error) {
			t.Helper()
			clustertest.WantKinds(t, err, c.Addrs[1], kinds...)
			if e := new(skiff.Error); errors.As(err, &e) && e.Op != op {
				t.Errorf("%s: operation %q, want %q", call, e.Op, op)
			}
		}

		for call, read := range readCalls {
			check(call, ops[call], read(db.WithContext(clustertest.ShortContext(t))), skiff.ErrNoLeader)
		}

		var b leveldb.Batch
		b.Delete(nil)
		check("Put", "put", db.WithContext(clustertest.ShortContext(t)).Put(nil, nil, nil), skiff.ErrNotApplied, skiff.ErrNoLeader)
		check("Delete", "delete", db.WithContext(clustertest.ShortContext(t)).Delete(nil, nil), skiff.ErrNotApplied, skiff.ErrNoLeader)
		check("Write", "write", db.WithContext(clustertest.ShortContext(t)).Write(&b, nil), skiff.ErrNotApplied, skiff.ErrNoLeader)

		tr, err := db.WithConsistency(skiff.StaleReads).WithContext(clustertest.ShortContext(t)).OpenTransaction()
		require.NoError(t, err)
		clustertest.MustPut(t, tr, "k", "v")
		check("Commit", "commit", tr.Commit(), skiff.ErrNotApplied, skiff.ErrNoLeader)
	})
}

// TestReadOnly checks that SetReadOnly affects a handle and those that share its connection, but no
// others.
func TestReadOnly(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		for _, db := range []*skiff.DB{c.Node(0).DB(), clustertest.DialFrom(t, c, c.Addrs...)} {
			clustertest.MustPut(t, db, "k", "before")
			tr, err := db.OpenTransaction()
			require.NoError(t, err)
			clustertest.MustPut(t, tr, "k", "in transaction")

			view := db.WithConsistency(skiff.StaleReads).WithContext(clustertest.Context(t))
			require.NoError(t, view.SetReadOnly())

			for _, db := range []*skiff.DB{db, view} {
				_, openErr := db.OpenTransaction()
				var b leveldb.Batch
				b.Put(nil, nil)
				for call, err := range map[string]error{
					"Put": db.Put(nil, nil, nil), "Delete": db.Delete(nil, nil), "Write": db.Write(&b, nil),
					"OpenTransaction": openErr, "Commit": tr.Commit(),
				} {
					if call == "Commit" && errors.Is(err, skiff.ErrTransactionDone) {
						continue // Commit was called before
					}
					if err != leveldb.ErrReadOnly {
						t.Errorf("%s: got %v, want leveldb.ErrReadOnly", call, err)
					}
				}
				clustertest.WantValue(t, db, "k", "before")
			}
		}

		clustertest.MustPut(t, c.Node(0).DB(), "k", "after")
	})
}

// TestCloseClosesDerivedHandles checks that Close closes all handles that share a connection, and no
// others.
func TestCloseClosesDerivedHandles(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := c.Node(0).DB()
		view := db.WithContext(clustertest.Context(t)).WithConsistency(skiff.LeaseReads)
		require.NoError(t, view.Close())
		if _, err := db.Get(nil, nil); err != leveldb.ErrClosed {
			t.Errorf("Get: got %v, want leveldb.ErrClosed", err)
		}
		if _, err := db.NodeStats(clustertest.Context(t)); err != leveldb.ErrClosed {
			t.Errorf("NodeStats: got %v, want leveldb.ErrClosed", err)
		}
		if _, err := db.Checksum(clustertest.Context(t)); err != leveldb.ErrClosed {
			t.Errorf("Checksum: got %v, want leveldb.ErrClosed", err)
		}
		if err := db.Close(); err != leveldb.ErrClosed {
			t.Errorf("second Close: got %v, want leveldb.ErrClosed", err)
		}
		clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
	})
}

// TestLocalStatistics checks that GetProperty, Stats, SizeOf and CompactRange act on the node that
// serves the handle, and take user keys.
func TestLocalStatistics(t *testing.T) {
	t.Parallel()
	memory := clustertest.New(t, 3, clustertest.InMemory)
	disk := clustertest.New(t, 1, nil)
	for name, db := range map[string]*skiff.DB{
		"leader": memory.Node(memory.WaitLeader()).DB(), "follower": memory.Node(memory.Follower()).DB(),
		"disk": disk.Node(0).DB(), "client": clustertest.DialFrom(t, memory, memory.Addrs...),
	} {
		t.Run(name, func(t *testing.T) {
			fillHalves(t, db)
			require.NoError(t, db.CompactRange(util.Range{}))

			sizes, err := db.SizeOf([]util.Range{
				{},
				*util.BytesPrefix([]byte("a/")),
				{Start: []byte("b/"), Limit: []byte("c")},
				{Start: []byte("x"), Limit: []byte("y")},
			})
			if err != nil || len(sizes) != 4 {
				t.Fatalf("sizes %v, %v, want exactly 4", sizes, err)
			}
			all, first, second, empty := sizes[0], sizes[1], sizes[2], sizes[3]
			if first < 20_000 || second < 20_000 {
				t.Errorf("the halves have %d and %d bytes, want at least 20,000 each", first, second)
			}
			if all < first+second {
				t.Errorf("all keys have %d bytes, want at least the %d of both halves", all, first+second)
			}
			if empty != 0 {
				t.Errorf("an empty range has %d bytes, want 0", empty)
			}

			var stats leveldb.DBStats
			if err := db.Stats(&stats); err != nil || stats.LevelSizes.Sum() < 40_000 {
				t.Errorf("statistics %+v, %v, want level sizes of at least 40,000 bytes", stats, err)
			}
			if text, err := db.GetProperty("leveldb.stats"); err != nil || !strings.Contains(text, "Compactions") {
				t.Errorf("leveldb.stats: got %q, %v, want text with 'Compactions'", text, err)
			}
		})
	}
}

// fillHalves writes 32 kB of incompressible data under each of a/ and b/, and waits until the node
// that serves the handle has applied it.
func fillHalves(t *testing.T, db *skiff.DB) {
	t.Helper()
	var b leveldb.Batch
	random := rand.NewChaCha8([32]byte{})
	for _, half := range []string{"a/", "b/"} {
		for i := range 32 {
			value := make([]byte, 1000)
			_, _ = random.Read(value) // never fails
			b.Put(fmt.Appendf(nil, "%s%d", half, i), value)
		}
	}
	require.NoError(t, db.Write(&b, nil))
	if _, err := db.Has(nil, nil); err != nil {
		t.Fatal(err)
	}
}

// TestNodeStatsAndChecksum checks that each handle returns the statistics and checksum of the node
// that serves it.
func TestNodeStatsAndChecksum(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
		dbs := append(clustertest.Handles(c), clustertest.DialFrom(t, c, c.Addrs[2]))

		var sums []skiff.Checksum
		for i, db := range dbs {
			s, err := db.NodeStats(clustertest.Context(t))
			if want := c.Addrs[min(i, 2)]; err != nil || s.Address != want || len(s.Peers) != 3 {
				t.Errorf("handle %d: got %+v, %v, want the stats of %s with 3 peers", i, s, err, want)
			}
			sum, err := db.Checksum(clustertest.Context(t))
			require.NoError(t, err)
			sums = append(sums, sum)
		}

		for _, sum := range sums {
			if sum.Index == sums[0].Index && sum.Sum != sums[0].Sum {
				t.Errorf("states differ: %v", sums)
			}
		}
	})
}

// TestReleaserOfAnIterator checks SetReleaser: as in goleveldb, releasing the iterator also calls
// the releaser.
func TestReleaserOfAnIterator(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, clustertest.InMemory)
	db := c.Node(0).DB()
	tr, err := db.OpenTransaction()
	require.NoError(t, err)
	defer tr.Discard()
	for name, it := range map[string]iterator.Iterator{
		"node":        db.NewIterator(nil, nil),
		"client":      clustertest.DialFrom(t, c, c.Addrs...).NewIterator(nil, nil),
		"transaction": tr.NewIterator(nil, nil),
	} {
		t.Run(name, func(t *testing.T) {
			var released releases
			it.SetReleaser(&released)
			wantPanic(t, util.ErrHasReleaser, func() { it.SetReleaser(&released) })
			it.Release()
			it.Release()
			if released != 1 {
				t.Errorf("released %d times, want 1", released)
			}
			wantPanic(t, util.ErrReleased, func() { it.SetReleaser(&released) })
		})
	}
}

// releases counts calls of Release.
type releases int

func (r *releases) Release() { *r++ }

func wantPanic(t *testing.T, want error, fn func()) {
	t.Helper()
	defer func() {
		if got := recover(); got != want {
			t.Errorf("panic %v, want %v", got, want)
		}
	}()
	fn()
}
