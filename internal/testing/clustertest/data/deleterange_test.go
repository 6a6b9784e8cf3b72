package data_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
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

// DeleteRange deletes a range atomically if it fits into one batch, and otherwise in several
// batches. It deletes no other keys. Clients behave the same way.
func TestDeleteRange(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.InMemory, o.MaxBatchSize = true, 1<<10 })
		client, err := skiff.Dial(clustertest.Context(t), c.Addrs, skiff.DialOptions{Transport: c.Net.Host("client"), MaxBatchSize: 1 << 10})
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
					t.Errorf("%s: %d of %d: %v", name, deleted, n, err)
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
	t.Parallel()
	for _, test := range []struct {
		name        string
		node, limit int // MaxBatchSize of the node and of the client
		key         int
	}{
		{"a client with a smaller MaxBatchSize", 1 << 20, 100, 200},
		{"a key larger than 1 MiB", 16 << 20, 16 << 20, 2 << 20},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.MaxBatchSize, o.MaxKeySize = true, test.node, test.node/2 })
				db := c.Node(0).DB()
				clustertest.MustPut(t, db, "a", "v")
				clustertest.MustPut(t, db, "b"+strings.Repeat("x", test.key), "v")
				for i := range 3 {
					clustertest.MustPut(t, db, fmt.Sprintf("c%02d", i)+strings.Repeat("y", test.key/2), "v")
				}
				client, err := skiff.Dial(clustertest.Context(t), c.Addrs, skiff.DialOptions{Transport: c.Net.Host("client"), MaxBatchSize: test.limit, MaxKeySize: test.limit / 2})
				require.NoError(t, err)
				defer func() { _ = client.Close() }()
				n, err := client.DeleteRange(t.Context(), &util.Range{})
				if err == nil && n != 5 {
					t.Errorf("%s: %d of 5 deleted, and no error", test.name, n)
				} else {
					t.Logf("%s: %d, %v", test.name, n, err)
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
			t.Errorf("%d of 40: %v", n, err)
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
			t.Errorf("%d of 100: %v", n, err)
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
				t.Errorf("%s: %d keys are deleted: %v", name, n, err)
			}
		}
	})
}
