package watch_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These tests cover invalid watch requests, callers that modify returned slices, and other edge
// cases.

// A caller may modify the slices that a watch returns, as with Get. The Raft log and other watches
// have their own copies.
func TestCallerMayChangeCommit(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.WaitLeader()
		behind := (leader + 1) % 3
		c.Isolate(behind)
		db := c.Node(leader).DB()
		for commit, err := range db.Watch(clustertest.Context(t), nil) {
			require.NoError(t, err)
			if len(commit.Changes) > 0 {
				copy(commit.Changes[0].Value, "OOPS!")
				copy(commit.Changes[0].Key, "K")
				break
			}
			require.NoError(t, db.Put([]byte("k"), []byte("value"), nil))
		}
		c.Net.Heal()
		clustertest.WantValue(t, c.Node(behind).DB(), "k", "value")
		c.WantSameState()
	})
}

// A client that resumes after a version that does not exist yet is refused, and does not disturb
// other watches.
func TestWatchAfterFutureVersion(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"reader": {Read: clustertest.Prefixes("x/")}})
		raw := c.RawClient(a, "reader")
		defer raw.Close()
		ask := func(r protocol.WatchRequest) error {
			payload, err := msgpack.Marshal(&r)
			require.NoError(t, err)
			_, err = raw.Call(clustertest.Context(t), protocol.MethodWatch, payload)
			return err
		}

		r := protocol.WatchRequest{
			ID:       1 << 40,
			Ranges:   []util.Range{*util.BytesPrefix([]byte("\x01x/"))},
			Begin:    true,
			Now:      true,
			Progress: time.Second,
		}
		require.NoError(t, ask(r))
		r.Begin, r.Now, r.After = false, false, 1<<40
		if err := ask(r); err == nil {
			t.Error("the node resumed a watch after a version that does not exist")
		}

		db := c.Node(0).DB()
		for commit, err := range db.Watch(clustertest.Context(t), nil) {
			require.NoError(t, err)
			if len(commit.Changes) > 0 {
				break
			}
			require.NoError(t, db.Put([]byte("k"), nil, nil))
		}

		r.Begin, r.Now = true, true
		for r.Ranges = nil; len(r.Ranges) < 100; {
			r.Ranges = append(r.Ranges, util.Range{Start: []byte("\x01x/1"), Limit: []byte("\x01x/3")})
		}
		if err := ask(r); err == nil {
			t.Error("the node accepted a watch with a hundred ranges")
		}
	})
}

// If the initial snapshot restarts on another node after all keys were deleted, the caller learns
// that the range is empty.
func TestInitialSnapshotRestartsEmpty(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		client := clustertest.DialFrom(t, c, c.Addrs...)

		batch, deletions := new(leveldb.Batch), new(leveldb.Batch)
		for i := range 3000 {
			batch.Put(fmt.Appendf(nil, "k/%04d", i), bytes.Repeat([]byte("x"), 3000))
			deletions.Delete(fmt.Appendf(nil, "k/%04d", i))
		}
		require.NoError(t, c.Node(0).DB().Write(batch, nil))

		state, version := map[string]bool{}, uint64(0)
		for commit, err := range client.Watch(clustertest.Context(t), util.BytesPrefix([]byte("k/")), skiff.WithState()) {
			require.NoError(t, err)
			if !commit.Copy {
				break
			}
			if commit.Version != version { // as in ExampleWithState
				state = map[string]bool{}
			}
			for _, ch := range commit.Changes {
				state[string(ch.Key)] = true
			}
			if version == 0 {
				at := c.ServedBy(client)
				require.NoError(t, c.Node((at+1)%3).DB().Write(deletions, nil))
				c.StopAbruptly(at)
			}
			version = commit.Version
		}

		if len(state) != 0 {
			t.Errorf("the initial snapshot has %d keys, want 0, as in the cluster", len(state))
		}
	})
}

// While a range is idle, the cursor advances, and it does not go back when the node is partitioned.
// The client can therefore resume on another node, even after log truncation.
func TestProgressIsMonotonic(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 20, 100*time.Millisecond, 10
		})
		client := clustertest.DialFrom(t, c, c.Addrs...)
		last, notifications := uint64(0), 0
		for commit, err := range client.Watch(clustertest.Context(t), util.BytesPrefix([]byte("quiet/")),
			skiff.ProgressEvery(time.Second)) {
			require.NoError(t, err)
			if commit.Version < last {
				t.Errorf("the cursor goes back from %d to %d", last, commit.Version)
			}
			last = commit.Version
			switch notifications++; notifications {
			case 1:
				for i := range 500 {
					clustertest.MustPut(t, c.Node(c.WaitLeader()).DB(), fmt.Sprint(i), "")
				}
			case 3:
				c.Isolate(c.ServedBy(client))
			case 12:
				return
			}
		}
	})
}

// The largest commit with previous values fits into a reply.
func TestLargestCommitWithPrevious(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.MaxBatchSize, o.MaxValueSize = 32<<20, 16<<20 })
		db := c.Node(0).DB()
		require.NoError(t, db.Cluster().KeepPrevious(clustertest.Context(t), nil))
		require.NoError(t, db.Put([]byte("k"), make([]byte, 16<<20-100), nil))

		for commit, err := range clustertest.DialFrom(t, c, c.Addrs...).Watch(clustertest.Context(t), nil, skiff.WithPrevious()) {
			require.NoError(t, err)
			if len(commit.Changes) > 0 {
				if n := len(commit.Changes[0].Previous); n != 16<<20-100 {
					t.Errorf("the previous value has %d bytes, want %d", n, 16<<20-100)
				}
				return
			}
			b := new(leveldb.Batch)
			b.Put([]byte("k"), make([]byte, 16<<20-1000))
			b.Put([]byte("l"), make([]byte, 16<<20-1000))
			require.NoError(t, db.Write(b, nil))
		}
	})
}

// A node that fetches history from another member returns no change that it has not applied itself,
// because its permissions may be older than that change.
func TestFetchedHistoryAfterRevocation(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{
			"app": {Read: clustertest.Prefixes("a/"), Write: clustertest.Prefixes("a/")},
		}, clustertest.ManualSnapshots)
		leader := c.WaitLeader()
		far := (leader + 1) % 3
		db := c.Node(leader).DB()

		var begin skiff.Cursor
		for commit, err := range db.Watch(clustertest.Context(t), nil) {
			require.NoError(t, err)
			begin = commit.Cursor
			break
		}

		for range 20 {
			clustertest.MustPut(t, db, "a/old", "")
		}
		c.WantSameState()
		c.Truncate(far)

		c.Net.Cut(c.Addrs[far], c.Addrs[leader])
		c.Net.Cut(c.Addrs[leader], c.Addrs[far])
		require.NoError(t, db.Cluster().Revoke(clustertest.Context(t), "app", skiff.Rights{Read: clustertest.Prefixes("a/")}))
		clustertest.MustPut(t, db, "a/secret", "secret")
		time.Sleep(300 * time.Millisecond) // lets the third member apply the write

		for commit, err := range c.Node(far).DB().As("app").Watch(clustertest.Context(t), util.BytesPrefix([]byte("a/")),
			skiff.After(begin), skiff.ProgressEvery(time.Second)) {
			if err != nil || commit.Stale {
				break
			}
			for _, ch := range commit.Changes {
				if string(ch.Key) == "a/secret" {
					t.Fatal("a role read a value that was written after its permission was revoked")
				}
			}
		}
	})
}

// A watch that is slower than the writes returns each commit exactly once and in order, with
// progress notifications in between.
func TestSlowWatchWithProgress(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for name, open := range map[string]func(t *testing.T, c *clustertest.Cluster) *skiff.DB{
		"node":   func(_ *testing.T, c *clustertest.Cluster) *skiff.DB { return c.Node(0).DB() },
		"client": func(t *testing.T, c *clustertest.Cluster) *skiff.DB { return clustertest.DialFrom(t, c, c.Addrs...) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) { testSlowWatch(t, open(t, clustertest.New(t, 3, nil))) })
		})
	}
}

func testSlowWatch(t *testing.T, db *skiff.DB) {
	ctx, cancel := context.WithCancel(clustertest.Context(t))
	defer cancel()

	const writers, writes = 8, 500
	written := make(chan error, writers)
	begun, notifications := false, 0
	next, last := make([]int, writers), uint64(0)
	for commit, err := range db.Watch(ctx, nil, skiff.ProgressEvery(100*time.Millisecond)) {
		require.NoError(t, err)

		if !begun {
			begun = true
			for w := range writers {
				go func() {
					var err error
					for i := 0; i < writes && err == nil; i++ {
						err = db.Put([]byte{byte(w)}, fmt.Append(nil, i), nil)
						time.Sleep(2 * time.Millisecond)
					}
					written <- err
				}()
			}
		}

		if commit.Version < last || commit.Version == last && len(commit.Changes) > 0 {
			t.Fatalf("commits are out of order: version %d after %d", commit.Version, last)
		}
		last = commit.Version

		done := 0
		for _, ch := range commit.Changes {
			if w := ch.Key[0]; string(ch.Value) != fmt.Sprint(next[w]) {
				t.Fatalf("writer %d: %s, want %d", w, ch.Value, next[w])
			} else {
				next[w]++
			}
		}
		for _, n := range next {
			done += n
		}
		if len(commit.Changes) == 0 {
			notifications++
		}
		if done == writers*writes {
			break
		}

		time.Sleep(3 * time.Millisecond)
	}

	for range writers {
		require.NoError(t, <-written)
	}
	if notifications < 2 {
		t.Errorf("%d progress notifications, want at least 2", notifications)
	}
}

// A node without data cannot tell which cluster a cursor belongs to. It waits, instead of rejecting
// the cursor.
func TestCursorAtNodeWithoutData(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
		var cursor skiff.Cursor
		for commit, err := range c.Node(0).DB().Watch(clustertest.Context(t), nil) {
			require.NoError(t, err)
			cursor = commit.Cursor
			break
		}

		const address = "/ip4/10.0.9.9/tcp/9490"
		waiting, err := skiff.New(address, skiff.Options{InMemory: true, AwaitJoin: true, Transport: c.Net.Host(address)})
		require.NoError(t, err)
		require.NoError(t, waiting.Start(clustertest.Context(t)))
		defer func() { require.NoError(t, waiting.Stop(clustertest.Context(t))) }()
		ctx, cancel := context.WithTimeout(clustertest.Context(t), 10*time.Second)
		defer cancel()
		client, err := skiff.Dial(ctx, []string{address}, skiff.DialOptions{Transport: c.Net.Host("client"), Pin: true})
		require.NoError(t, err)
		defer client.Close()

		for _, err := range client.Watch(ctx, nil, skiff.After(cursor)) {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("while the node waits: got %v, want context.DeadlineExceeded", err)
			}
			break
		}

		require.NoError(t, c.Node(0).Join(clustertest.Context(t), address))
		for commit, err := range client.Watch(clustertest.Context(t), nil, skiff.After(cursor)) {
			require.NoError(t, err)
			if commit.Cursor != cursor {
				t.Errorf("the watch resumed at cursor %s, want %s", commit.Cursor, cursor)
			}
			break
		}
	})
}
