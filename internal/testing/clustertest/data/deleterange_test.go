package data_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/conflict"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func cursorOf(t *testing.T, db *skiff.DB) skiff.Cursor {
	t.Helper()
	snapshot, err := db.GetSnapshot()
	require.NoError(t, err)
	defer snapshot.Release()
	cursor, err := snapshot.Cursor(t.Context())
	require.NoError(t, err)
	return cursor
}

// changedTogether returns how many keys the first commit after a cursor has changed.
func changedTogether(t *testing.T, db *skiff.DB, after skiff.Cursor) int {
	t.Helper()
	for commit, err := range db.Watch(t.Context(), nil, skiff.After(after)) {
		require.NoError(t, err)
		if len(commit.Changes) > 0 {
			return len(commit.Changes)
		}
	}
	return 0
}

// DeleteRange deletes a range at once if it fits into one batch, and otherwise in several
// batches. It deletes no other keys. Clients behave the same way.
func TestDeleteRange(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.InMemory, o.MaxBatchSize = true, 1<<10 })
		client, err := skiff.Dial(clustertest.Context(t), c.Addrs, skiff.DialOptions{
			Transport:    c.Net.Host("client"),
			MaxBatchSize: 1 << 10,
		})
		require.NoError(t, err)
		defer func() { _ = client.Close() }()

		for name, db := range map[string]*skiff.DB{"here": c.Node(0).DB(), "client": client} {
			for _, n := range []int{0, 1, 40, 150} { // 1 KiB is enough for 48
				for _, prefix := range []string{"a/", "b/", "c/"} {
					for i := range max(n, 1) {
						if prefix != "b/" || i < n {
							clustertest.MustPut(t, db, fmt.Sprintf("%s%03d", prefix, i), "v")
						}
					}
				}

				cursor := cursorOf(t, db)
				deleted, err := db.DeleteRange(t.Context(), util.BytesPrefix([]byte("b/")))
				if err != nil || deleted != int64(n) {
					t.Errorf("%s: deleted %d keys, %v, want %d", name, deleted, err, n)
				}
				if n == 40 && changedTogether(t, db, cursor) != n {
					t.Errorf("%s: a range that fits into one batch is not deleted at once", name)
				}

				left, err := db.DeleteRange(t.Context(), nil)
				if err != nil || left != int64(2*max(n, 1)) {
					t.Errorf("%s: %d other keys, want %d: %v", name, left, 2*max(n, 1), err)
				}
			}
		}

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := client.DeleteRange(ctx, nil); err == nil {
			t.Error("no error after the context was canceled")
		}
	})
}

// If a key does not fit into one of DeleteRange's batches, DeleteRange must not report success
// while part of the range remains.
func TestDeleteRangeLargeKey(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		name        string
		node, limit int // MaxBatchSize of the node and of the client
		key         int // size of the second of five keys
		wantDeleted int64
		wantErr     error
	}{
		{"a client with a smaller MaxBatchSize", 1 << 20, 100, 200, 1, skiff.ErrTooLarge},
		{"a key larger than 1 MiB", 16 << 20, 16 << 20, 2 << 20, 5, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, func(o *skiff.Options) {
					o.InMemory, o.MaxBatchSize, o.MaxKeySize = true, test.node, test.node/2
				})
				db := c.Node(0).DB()
				clustertest.MustPut(t, db, "a", "v")
				clustertest.MustPut(t, db, "b"+strings.Repeat("x", test.key), "v")
				for i := range 3 {
					clustertest.MustPut(t, db, fmt.Sprintf("c%02d", i)+strings.Repeat("y", test.key/2), "v")
				}

				client, err := skiff.Dial(clustertest.Context(t), c.Addrs, skiff.DialOptions{
					Transport:    c.Net.Host("client"),
					MaxBatchSize: test.limit,
					MaxKeySize:   test.limit / 2,
				})
				require.NoError(t, err)
				defer func() { _ = client.Close() }()

				n, err := client.DeleteRange(t.Context(), &util.Range{})
				if n != test.wantDeleted || !errors.Is(err, test.wantErr) {
					t.Errorf("got %d deleted keys and %v, want %d and %v", n, err, test.wantDeleted, test.wantErr)
				}
			})
		})
	}
}

func fillWith(t *testing.T, db *skiff.DB, n int) {
	for at := 0; at < n; at += 10 {
		b := new(leveldb.Batch)
		for i := at; i < min(at+10, n); i++ {
			b.Put(fmt.Appendf(nil, "%08d", i), nil)
		}
		require.NoError(t, db.Write(b, nil))
	}
}

// An extension's key prefix counts towards MaxBatchSize. DeleteRange must include it when it sizes
// its batches.
func TestDeleteRangeExtension(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.MaxBatchSize = true, 1<<10 })
		db := c.Node(0).DB().Extension("mirror")
		fillWith(t, db, 40)
		if n, err := db.DeleteRange(t.Context(), nil); n != 40 || err != nil {
			t.Errorf("deleted %d keys, %v, want all 40", n, err)
		}
	})
}

// DeleteRange works on a client with default options, even though the node's MaxBatchSize is
// smaller than the client's.
func TestDeleteRangeLimitOfNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.MaxBatchSize = true, 1<<10 })
		db := clustertest.Dial(c)
		defer func() { _ = db.Close() }()
		fillWith(t, db, 100)
		if n, err := db.DeleteRange(t.Context(), nil); n != 100 || err != nil {
			t.Errorf("deleted %d keys, %v, want all 100", n, err)
		}
	})
}

// DeleteRange reserves space in its batches for the TTL, lease or conditions that the handle adds
// to each write.
func TestDeleteRangeThroughHandles(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.MaxBatchSize = true, 1<<10 })
		db := c.Node(0).DB()
		lease, err := db.NewLease(t.Context(), time.Hour)
		require.NoError(t, err)
		defer lease.Close(t.Context())
		absent := skiff.IfAbsent([]byte("closed"))
		for name, handle := range map[string]*skiff.DB{
			"ttl": db.WithTTL(time.Hour), "lease": lease.DB(), "while": db.While(absent), "lease and while": lease.DB().While(absent),
		} {
			const keys = 200
			for i := range keys {
				clustertest.MustPut(t, db, fmt.Sprintf("k/%03d", i), "")
			}
			if n, err := handle.DeleteRange(t.Context(), nil); err != nil || n != keys {
				t.Errorf("%s: deleted %d keys, %v, want all %d", name, n, err, keys)
			}
		}
	})
}

// distantCluster returns three nodes and a client, each a round trip of 20 ms from the others.
func distantCluster(t *testing.T) (c *skifftest.Cluster, leader, follower int) {
	t.Helper()
	c = skifftest.New(t, 3)
	c.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
	clustertest.MustPut(t, c.Client(), "opens the session", "")
	leader = c.WaitLeader()
	return c, leader, (leader + 1) % 3
}

func deleteWithin(t *testing.T, timeout time.Duration, db *skiff.DB, prefix string) (int64, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return db.DeleteRange(ctx, util.BytesPrefix([]byte(prefix)))
}

func TestDeleteRangeOnAStaleHandleSeesAcknowledgedKeys(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, follower := distantCluster(t)
		clustertest.MustPut(t, c.DB(leader), "session/ada", "")
		_, err := deleteWithin(t, time.Minute, c.DB(follower).WithConsistency(skiff.StaleReads), "session/")
		require.NoError(t, err)
		clustertest.WantAbsent(t, c.DB(leader), "session/ada")
	})
}

// One caller adds a line to an order if its head exists, while another deletes the order.
func TestDeleteRangeLeavesNoOrphan(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, _ := distantCluster(t)
		var line leveldb.Batch
		line.Put([]byte("order/line"), nil)

		for delay := time.Duration(0); delay < 150*time.Millisecond; delay += 7 * time.Millisecond {
			clustertest.MustPut(t, c.DB(leader), "order/head", "")
			var adding sync.WaitGroup
			adding.Go(func() {
				time.Sleep(delay)
				_, err := c.DB(leader).WriteIf(t.Context(), &line, skiff.IfPresent([]byte("order/head")))
				if err != nil && !errors.Is(err, skiff.ErrConflict) {
					t.Error(err)
				}
			})

			_, err := deleteWithin(t, time.Minute, c.Client(), "order/")
			adding.Wait()
			require.NoError(t, err)
			clustertest.WantAbsent(t, c.DB(leader), "order/line")
		}
	})
}

func TestConcurrentDeleteRangesCountAKeyOnce(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _, _ := distantCluster(t)
		clustertest.MustPut(t, c.Client(), "code/7", "")

		var callers sync.WaitGroup
		var total atomic.Int64
		for _, i := range c.Members() {
			callers.Go(func() {
				deleted, err := deleteWithin(t, time.Minute, c.DB(i), "code/")
				if err != nil {
					t.Error(err)
				}
				total.Add(deleted)
			})
		}

		callers.Wait()
		if total.Load() != 1 {
			t.Errorf("one key was counted %d times, want once", total.Load())
		}
	})
}

func TestRepeatedDeleteRangeWaitsForTheCommitLevel(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, follower := distantCluster(t)
		everywhere := c.DB(leader).WithCommit(skiff.CommitAll)
		for _, timeout := range []time.Duration{time.Second, 200 * time.Millisecond} { // a transaction, a plain batch
			clustertest.MustPut(t, everywhere, "session/ada", "")

			c.Cut(leader, follower)
			for _, want := range []int64{1, 0} {
				if got, err := deleteWithin(t, timeout, everywhere, "session/"); got != want || !errors.Is(err, skiff.ErrNotEverywhere) {
					t.Errorf("within %v: got %d, %v, want %d and ErrNotEverywhere", timeout, got, err, want)
				}
			}

			c.Heal()
			_, err := deleteWithin(t, time.Minute, everywhere, "session/")
			require.NoError(t, err)
			clustertest.WantAbsent(t, c.DB(follower).WithConsistency(skiff.StaleReads), "session/ada")
		}
	})
}

// Every transaction conflicts. Each first timeout suffices for a plain batch, but not for a conflict too.
func TestDeleteRangeOfABusyRangeKeepsItsDeadline(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	t.Run("distant client", func(t *testing.T) {
		deleteBusyRange(t, time.Second, func(c *skifftest.Cluster, _ int) *skiff.DB {
			for _, i := range c.Members() {
				c.SetLink(skifftest.Client, i, skifftest.Link{Delay: 180 * time.Millisecond})
			}
			return c.Client()
		})
	})

	slowDisks := func(c *skifftest.Cluster, leader int) *skiff.DB {
		for _, i := range c.Members() {
			c.SlowDisk(i, 30*time.Millisecond)
		}
		return c.DB(leader)
	}
	t.Run("slow disks", func(t *testing.T) { deleteBusyRange(t, 110*time.Millisecond, slowDisks) })
	t.Run("background", func(t *testing.T) {
		deleteBusyRange(t, 600*time.Millisecond, func(c *skifftest.Cluster, leader int) *skiff.DB {
			return slowDisks(c, leader).InBackground()
		})
	})
}

// deleteBusyRange deletes a range that keeps changing, with growing timeouts.
func deleteBusyRange(t *testing.T, firstTimeout time.Duration, prepare func(c *skifftest.Cluster, leader int) *skiff.DB) {
	t.Helper()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, _ := distantCluster(t)
		db := prepare(c, leader)
		clustertest.MustPut(t, db, "opens the session", "")

		busy, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stop()
		writer.Go(func() {
			for busy.Err() == nil {
				_ = c.DB(leader).WithContext(busy).Put([]byte("job/busy"), nil, nil) // fails only at the end
			}
		})

		for timeout := firstTimeout; timeout <= 8*firstTimeout; timeout *= 2 {
			time.Sleep(2 * time.Second) // outlasts the pause after a background write
			clustertest.MustPut(t, c.DB(leader), "job/old", "")
			if _, err := deleteWithin(t, timeout, db, "job/"); err != nil {
				t.Fatalf("within %v: %v", timeout, err)
			}
			clustertest.WantAbsent(t, c.DB(leader), "job/old")
		}
	})
}

// Each large batch empties the record of recent writes, so no condition on a range can be checked.
func TestDeleteRangeBesideABulkLoadKeepsItsDeadline(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		clustertest.MustPut(t, c.Client(), "job/old", "")
		c.SetLinks(skifftest.Link{Delay: 35 * time.Millisecond})

		var bulk leveldb.Batch
		for i := range conflict.MaxKeys + 1 {
			bulk.Put(fmt.Appendf(nil, "other/%06d", i), nil)
		}

		busy, stop := context.WithCancel(t.Context())
		var loader sync.WaitGroup
		defer loader.Wait()
		defer stop()
		loader.Go(func() {
			for c.DB(0).WithContext(busy).Write(&bulk, nil) == nil {
				time.Sleep(60 * time.Millisecond)
			}
		})

		_, err := deleteWithin(t, 1500*time.Millisecond, c.Client(), "job/")
		require.NoError(t, err)
	})
}

// Each deletion is such a large batch, so the calls must not keep making each other scan again.
func TestLargeDeleteRangesOfOtherPrefixesKeepTheirDeadlines(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const callers, keys = 8, conflict.MaxKeys + 1
		c := skifftest.New(t, 1)
		for caller := range callers {
			var fill leveldb.Batch
			for i := range keys {
				fill.Put(fmt.Appendf(nil, "%d/%06d", caller, i), nil)
			}
			require.NoError(t, c.Client().Write(&fill, nil))
		}
		c.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})

		var deleting sync.WaitGroup
		for caller := range callers {
			deleting.Go(func() {
				if deleted, err := deleteWithin(t, time.Second, c.Client(), fmt.Sprint(caller, "/")); deleted != keys || err != nil {
					t.Errorf("caller %d: got %d keys and %v, want %d keys", caller, deleted, err, keys)
				}
			})
		}
		deleting.Wait()
	})
}
