package watch_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func describeCommit(c skiff.Commit) string {
	var parts []string
	for _, ch := range c.Changes {
		if ch.Deleted {
			parts = append(parts, fmt.Sprintf("-%s", ch.Key))
		} else {
			parts = append(parts, fmt.Sprintf("%s=%s", ch.Key, ch.Value))
		}
	}
	return strings.Join(parts, " ")
}

// watchUntil returns the commits that have changes, until the watch is in sync up to a version.
func watchUntil(t testing.TB, db *skiff.DB, version uint64, keys *util.Range, options ...skiff.WatchOption) (commits []string) {
	t.Helper()
	options = append(options, skiff.ProgressEvery(time.Second))
	for c, err := range db.Watch(clustertest.Context(t), keys, options...) {
		require.NoError(t, err)
		if len(c.Changes) > 0 && !c.Copy {
			commits = append(commits, fmt.Sprintf("%d: %s", c.Version, describeCommit(c)))
		}
		if c.Version >= version && !c.Stale && !c.Copy {
			break
		}
	}
	return commits
}

// A watch returns the changes of applied writes, and nothing for writes without an effect. It
// behaves the same on each node and through a client.
func TestWatch(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		client, err := c.DialWith(nil)
		require.NoError(t, err)
		defer client.Close()

		var begin skiff.Cursor
		for commit, err := range c.Node(0).DB().Watch(clustertest.Context(t), nil) {
			require.NoError(t, err)
			if len(commit.Changes) > 0 || commit.Version == 0 || commit.Stale {
				t.Errorf("got first commit %+v, want a current progress notification", commit)
			}
			begin = commit.Cursor
			break
		}

		db := c.Node(1).DB()
		require.NoError(t, db.Put([]byte("a/1"), []byte("v"), nil))
		require.NoError(t, db.Put([]byte("b/1"), []byte("other"), nil))
		batch := new(leveldb.Batch)
		batch.Put([]byte("a/2"), []byte("w"))
		batch.Put([]byte("b/2"), []byte("x"))
		batch.Delete([]byte("a/1"))
		require.NoError(t, db.Write(batch, nil))
		if _, err := db.WriteIf(clustertest.Context(t), batch, skiff.IfPresent([]byte("nosuch"))); !errors.Is(err, skiff.ErrConflict) {
			t.Fatal(err)
		}
		require.NoError(t, db.Extension("x").Put([]byte("a/3"), []byte("hidden"), nil))
		appended, err := db.Append(clustertest.Context(t), []byte("a/"), []byte("event"))
		require.NoError(t, err)
		_, last, err := db.GetVersioned(clustertest.Context(t), appended)
		require.NoError(t, err)

		want := []string{"a/1=v", "a/2=w -a/1", string(appended) + "=event"}
		for name, db := range map[string]*skiff.DB{"node 0": c.Node(0).DB(), "node 2": c.Node(2).DB(), "a client": client} {
			got := watchUntil(t, db, last, util.BytesPrefix([]byte("a/")), skiff.After(begin))
			for i := range got {
				_, got[i], _ = strings.Cut(got[i], ": ")
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: %q, want %q", name, got, want)
			}
			if got := watchUntil(t, db.Extension("x"), last, nil, skiff.After(begin)); len(got) != 1 ||
				!strings.HasSuffix(got[0], "a/3=hidden") {
				t.Errorf("%s: the extension's changes are %q, want only a/3=hidden", name, got)
			}
		}
	})
}

// No commit is lost, duplicated or split while nodes are killed and partitioned. That holds for
// in-process watchers that resume from their cursor, and for clients.
func TestWatchThroughFailures(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		client, writer := clustertest.DialFrom(t, c, c.Addrs...), clustertest.DialFrom(t, c, c.Addrs...)
		ctx, cancel := context.WithCancel(clustertest.Context(t))
		defer cancel()

		require.NoError(t, writer.Put([]byte("begin"), nil, nil))
		begin := func() (cursor skiff.Cursor) {
			for commit, err := range client.Watch(ctx, nil) {
				require.NoError(t, err)
				cursor = commit.Cursor
				break
			}
			return cursor
		}()

		const end = "the end"
		results := make([][]string, 4)
		var watching sync.WaitGroup
		for i := range results {
			watching.Go(func() {
				for cursor := begin; ; {
					db := client
					if i < 3 {
						n := c.Node(i)
						if n == nil { // killed
							time.Sleep(100 * time.Millisecond)
							continue
						}
						db = n.DB()
					}

					for commit, err := range db.Watch(ctx, nil, skiff.After(cursor), skiff.ProgressEvery(time.Second)) {
						if err != nil {
							break // the node was killed
						}
						cursor = commit.Cursor
						if len(commit.Changes) > 0 {
							results[i] = append(results[i], fmt.Sprintf("%d: %s", commit.Version, describeCommit(commit)))
							if string(commit.Changes[0].Key) == end {
								return
							}
						}
					}

					if ctx.Err() != nil {
						t.Errorf("watcher %d: %v", i, context.Cause(ctx))
						return
					}
					time.Sleep(100 * time.Millisecond)
				}
			})
		}

		var writing sync.WaitGroup
		stop := make(chan struct{})
		written := make([]int, 4)
		for w := range written {
			writing.Go(func() {
				for {
					select {
					case <-stop:
						return
					case <-time.After(40 * time.Millisecond):
					}
					require.NoError(t, writer.WithContext(ctx).Put(fmt.Appendf(nil, "%d/%d", w, written[w]), nil, nil))
					written[w]++
				}
			})
		}

		for round := range 4 {
			leader := c.WaitLeader()
			if round%2 == 0 {
				c.StopAbruptly(leader)
				time.Sleep(3 * time.Second)
				c.Start(leader)
			} else {
				c.Isolate(leader)
				time.Sleep(5 * time.Second)
				c.Net.Heal()
			}
			c.WaitReady()
		}

		close(stop)
		writing.Wait()
		require.NoError(t, writer.Put([]byte(end), nil, nil))
		watching.Wait()

		total := 1
		for _, n := range written {
			total += n
		}
		changes := 0
		for _, commit := range results[3] {
			changes += strings.Count(commit, "=")
		}
		if changes != total {
			t.Errorf("the client's watcher gets %d changes, want %d", changes, total)
		}

		for i, r := range results[:3] {
			if !slices.Equal(r, results[3]) {
				t.Errorf("watcher %d differs from the client's: got %d commits, want %d", i, len(r), len(results[3]))
			}
		}
	})
}

// A node that received its state by a snapshot transfer has no older log entries, so it fetches the
// history from another member. If no member has the history, the error names the oldest available
// version.
func TestWatchFromBeforeTheLog(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, func(o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 20, 100*time.Millisecond, 200
		})
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i == 1 {
				o.TrailingLogs = 10_000 // node 1 retains the whole history
			}
		}
		c.StartAll()

		clustertest.MustPut(t, c.Node(0).DB(), "before", "")
		var begin skiff.Cursor
		for commit, err := range c.Node(0).DB().Watch(clustertest.Context(t), nil) {
			require.NoError(t, err)
			begin = commit.Cursor
			break
		}

		const writes = 1000
		for i := range writes {
			require.NoError(t, c.Node(0).DB().Put(fmt.Appendf(nil, "%04d", i), nil, nil))
			if i%100 == 0 {
				time.Sleep(time.Second) // lets the nodes take a snapshot
			}
		}

		joined := c.Add(func(o *skiff.Options) { o.Join = c.Addrs[:3] })
		require.NoError(t, c.Node(joined).WaitReady(clustertest.Context(t)))
		last := c.Node(0).Stats().AppliedIndex
		for _, i := range []int{0, 1, 2, joined} {
			if got := watchUntil(t, c.Node(i).DB(), last, nil, skiff.After(begin)); len(got) != writes ||
				!strings.HasSuffix(got[0], ": 0000=") {
				t.Errorf("node %d returns %d commits, want %d", i, len(got), writes)
			}
		}

		for _, err := range c.Node(joined).DB().Watch(clustertest.Context(t), nil, skiff.After(clustertest.WithoutHash(begin)+":1")) {
			if !errors.Is(err, skiff.ErrCursor) { // the member that has the history knows the hash
				t.Errorf("after another write: got %v, want ErrCursor", err)
			}
			break
		}

		c.Stop(1)
		var err error
		for _, err = range c.Node(joined).DB().Watch(clustertest.Context(t), nil, skiff.After(begin)) {
			if err != nil {
				break
			}
		}
		if !errors.Is(err, skiff.ErrCompacted) || !strings.Contains(err.Error(), "the oldest available version is") {
			t.Errorf("without the member that has the history: got %v, want ErrCompacted with 'the oldest available version is'", err)
		}
	})
}

// Idle watches do not use up the ClientMemory that writes need, whether from the same client or
// another.
func TestIdleWatchesDoNotExhaustClientMemory(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.ClientMemory = 64 << 20 })
		client := clustertest.Dial(c)

		ctx, cancel := context.WithCancel(t.Context())
		var watching sync.WaitGroup
		for range 256 {
			watching.Go(func() {
				for _, err := range client.Watch(ctx, util.BytesPrefix([]byte("idle/"))) {
					if err != nil && ctx.Err() == nil {
						t.Error(err)
					}
				}
			})
		}
		time.Sleep(time.Second)

		writing, done := context.WithTimeout(t.Context(), time.Second)
		defer done()
		require.NoError(t, client.WithContext(writing).Put([]byte("k"), nil, nil))
		require.NoError(t, clustertest.Dial(c).WithContext(writing).Put([]byte("k"), nil, nil))

		cancel()
		watching.Wait()
	})
}

// A cursor is valid only in its own cluster, and only for a version that the cluster has committed.
func TestWrongCursor(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		client, err := c.DialWith(nil)
		require.NoError(t, err)
		defer client.Close()
		clustertest.MustPut(t, client, "k", "")

		var here skiff.Cursor
		for commit, err := range client.Watch(clustertest.Context(t), nil) {
			require.NoError(t, err)
			here = commit.Cursor
			if plain := clustertest.WithoutHash(here); plain == here || !strings.HasSuffix(string(plain), fmt.Sprint(":", commit.Version)) {
				t.Errorf("the cursor is %s, want one that ends with version %d and a hash", here, commit.Version)
			}
			break
		}

		for name, db := range map[string]*skiff.DB{"node": c.Node(0).DB(), "client": client} {
			snapshot, err := db.GetSnapshot()
			require.NoError(t, err)
			if got, err := snapshot.Cursor(clustertest.Context(t)); got != here || err != nil {
				t.Errorf("%s: the cursor of a snapshot is %s, %v, want %s", name, got, err, here)
			}
			snapshot.Release()
		}

		id, _, _ := strings.Cut(string(here), ":")
		for _, cursor := range []string{
			"x", id, id + ":", id + ":-1",
			strings.Repeat("0", len(id)) + ":1",
			id + ":1000000",
			string(here) + ":1",
			string(clustertest.WithoutHash(here)) + ":",
			string(clustertest.WithoutHash(here)) + ":x",
			string(clustertest.WithoutHash(here)) + ":1",
		} {
			for name, db := range map[string]*skiff.DB{"node": c.Node(0).DB(), "client": client} {
				for _, err := range db.Watch(clustertest.Context(t), nil, skiff.After(skiff.Cursor(cursor))) {
					if !errors.Is(err, skiff.ErrCursor) {
						t.Errorf("%s, %q: got %v, want ErrCursor", name, cursor, err)
					}
					break
				}
			}
		}
	})
}

// Changes include the previous value only for keys covered by KeepPrevious, and only from the time
// of that call.
func TestWatchWithPrevious(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		client, err := c.DialWith(nil)
		require.NoError(t, err)
		defer client.Close()

		keys := util.BytesPrefix([]byte("a/"))
		var early skiff.Cursor
		for commit, err := range client.Watch(clustertest.Context(t), nil) {
			require.NoError(t, err)
			early = commit.Cursor
			break
		}
		require.NoError(t, client.Put([]byte("a/1"), []byte("before"), nil))

		failure := func(db *skiff.DB, keys *util.Range, options ...skiff.WatchOption) (failure error) {
			for _, err := range db.Watch(clustertest.Context(t), keys, append(options, skiff.WithPrevious())...) {
				failure = err
				if err != nil {
					break
				}
			}
			return failure
		}

		if err := failure(client, keys); !errors.Is(err, skiff.ErrRejected) || !strings.Contains(err.Error(), "KeepPrevious") {
			t.Errorf("before KeepPrevious: got %v, want ErrRejected with 'KeepPrevious'", err)
		}

		require.NoError(t, client.Cluster().KeepPrevious(clustertest.Context(t), []byte("a/")))
		for name, db := range map[string]*skiff.DB{"node": c.Node(2).DB(), "client": client} {
			if err := failure(db, nil); !errors.Is(err, skiff.ErrRejected) {
				t.Errorf("%s, all keys: got %v, want ErrRejected", name, err)
			}
			if err := failure(db, keys, skiff.After(early)); !errors.Is(err, skiff.ErrCompacted) {
				t.Errorf("%s, from before KeepPrevious: got %v, want ErrCompacted", name, err)
			}

			var got []string
			for commit, err := range db.Watch(clustertest.Context(t), keys, skiff.WithPrevious()) {
				require.NoError(t, err)
				if len(got) == 0 && len(commit.Changes) == 0 {
					require.NoError(t, db.Put([]byte("a/1"), []byte("after"), nil))
					require.NoError(t, db.Put([]byte("a/new"), nil, nil))
					require.NoError(t, db.Delete([]byte("a/new"), nil))
					require.NoError(t, db.Put([]byte("a/1"), []byte("before"), nil))
				}
				for _, ch := range commit.Changes {
					got = append(got, fmt.Sprintf("%s: %q (%t) to %q", ch.Key, ch.Previous, ch.PreviousVersion > 0, ch.Value))
				}
				if len(got) == 4 {
					break
				}
			}

			want := []string{
				`a/1: "before" (true) to "after"`,
				`a/new: "" (false) to ""`,
				`a/new: "" (true) to ""`,
				`a/1: "after" (true) to "before"`,
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: %q, want %q", name, got, want)
			}
		}
	})
}

// A watch needs read permission for its whole range, and fails when that permission is revoked.
func TestWatchNeedsPermission(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{
			"app": {Read: clustertest.Prefixes("a/"), Write: clustertest.Prefixes("a/")},
		})
		rights := c.Node(0).DB().Cluster()

		for name, db := range map[string]*skiff.DB{"client": c.As(a, "app"), "on a node": c.Node(1).DB().As("app")} {
			for _, err := range db.Watch(clustertest.Context(t), nil) {
				if !errors.Is(err, skiff.ErrDenied) {
					t.Errorf("%s: all keys: got %v, want ErrDenied", name, err)
				}
				break
			}

			begun := false
			for _, err := range db.Watch(clustertest.Context(t), util.BytesPrefix([]byte("a/")), skiff.ProgressEvery(time.Second)) {
				if !begun {
					require.NoError(t, err)
					begun = true
					require.NoError(t, rights.Revoke(clustertest.Context(t), "app", skiff.Rights{Read: clustertest.Prefixes("a/")}))
					require.NoError(t, c.Node(0).DB().Put([]byte("a/secret"), nil, nil))
					continue
				}
				if !errors.Is(err, skiff.ErrDenied) {
					t.Errorf("%s: after the permission was revoked: got %v, want ErrDenied", name, err)
				}
				break
			}

			require.NoError(t, rights.Grant(clustertest.Context(t), "app", skiff.Rights{Read: clustertest.Prefixes("a/")}))
		}
	})
}

// A client may leave a watch unread for longer than the node keeps it open. The number of watches
// per client is limited.
func TestSlowAndManyWatches(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.ViewTimeout = 30 * time.Second })
		client, err := c.DialWith(nil)
		require.NoError(t, err)
		defer client.Close()

		seen, written := 0, 0
		for commit, err := range client.Watch(t.Context(), nil) {
			require.NoError(t, err)
			if len(commit.Changes) > 0 {
				if got := string(commit.Changes[0].Key); got != fmt.Sprint(seen) {
					t.Errorf("change %d has the key %s, want %d", seen, got, seen)
				}
				if seen++; seen == 3 {
					break
				}
			}
			if written == seen { // skip notifications from before the last write
				require.NoError(t, client.Put(fmt.Append(nil, written), nil, nil))
				written++
			}
			time.Sleep(time.Minute)
		}

		ctx, cancel := context.WithCancel(clustertest.Context(t))
		var watching sync.WaitGroup
		begun, failed := make(chan bool, 300), 0
		for range cap(begun) {
			watching.Go(func() {
				first := true
				for _, err := range client.Watch(ctx, nil) {
					if first {
						begun <- err == nil
						first = false
					}
					if err != nil && ctx.Err() == nil && !errors.Is(err, skiff.ErrRejected) {
						t.Error(err)
					}
				}
			})
		}

		for range cap(begun) {
			if !<-begun {
				failed++
			}
		}
		if failed != cap(begun)-256 {
			t.Errorf("%d of %d watches fail, want all but 256", failed, cap(begun))
		}

		cancel()
		watching.Wait()
	})
}

// Open watches do not delay Stop.
func TestStopWithWatches(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		client, err := c.DialWith(nil)
		require.NoError(t, err)

		var watching sync.WaitGroup
		for _, db := range []*skiff.DB{c.Node(0).DB(), client} {
			begun := make(chan struct{})
			watching.Go(func() {
				first := true
				for _, err := range db.Watch(context.Background(), nil) {
					if err != nil {
						return
					}
					if first {
						close(begun)
					}
					first = false
				}
			})
			<-begun
		}

		before := time.Now()
		c.Stop(0)
		if took := time.Since(before); took > time.Second {
			t.Errorf("Stop took %v, want at most 1s", took)
		}

		require.NoError(t, client.Close())
		watching.Wait()
	})
}
