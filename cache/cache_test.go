package cache_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func bubble(t *testing.T, test func(t *testing.T, ctx context.Context, c *skifftest.Cluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		test(t, testmode.Context(t), skifftest.New(t, 3))
	})
}

// A cache stays in sync with the cluster, also after a node failure.
func TestCache(t *testing.T) {
	bubble(t, func(t *testing.T, ctx context.Context, cluster *skifftest.Cluster) {
		db := cluster.Client()
		put := func(key, value string) (version uint64) {
			t.Helper()
			batch := new(leveldb.Batch)
			batch.Put([]byte(key), []byte(value))
			version, err := db.WriteIf(ctx, batch)
			require.NoError(t, err)
			return version
		}
		put("flags/a", "1")
		put("other", "x")

		c, err := cache.Open(ctx, db, util.BytesPrefix([]byte("flags/")))
		require.NoError(t, err)
		defer c.Close()

		want := map[string]string{"flags/a": "1"}
		check := func(when string, version uint64) {
			t.Helper()
			require.NoError(t, c.Wait(ctx, version))
			if got := c.All(); !maps.Equal(got, want) {
				t.Errorf("%s: %q, want %q", when, got, want)
			}
		}
		check("at first", 1)

		for i := range 20 {
			key := fmt.Sprintf("flags/%d", i%7)
			want[key] = fmt.Sprint(i)
			version := put(key, want[key])
			check("after a write", version)
			if i == 10 {
				cluster.Kill(0)
			}
		}

		require.NoError(t, db.Delete([]byte("flags/a"), nil))
		delete(want, "flags/a")
		check("after a deletion", put("other", "y"))
		time.Sleep(3 * time.Second)
		if s := c.Status(); time.Since(s.Current) > 2*time.Second || s.Err != nil {
			t.Errorf("the status is %+v, want current within 2s, and no error", s)
		}

		c.Close()
		if _, exists := c.Get("flags/1"); !exists {
			t.Error("the values are gone after Close")
		}
		if err := c.Wait(ctx, c.Status().Version+1); !errors.Is(err, context.Canceled) {
			t.Errorf("after Close: got %v, want context.Canceled", err)
		}
	})
}

// Without a leader, a cache keeps its values, and its status shows that they may be stale.
func TestCacheWithoutLeader(t *testing.T) {
	bubble(t, func(t *testing.T, ctx context.Context, cluster *skifftest.Cluster) {
		db := cluster.DB(0)
		require.NoError(t, db.Put([]byte("k"), []byte("v"), nil))
		c, err := cache.Open(ctx, db, nil)
		require.NoError(t, err)
		defer c.Close()

		cluster.Kill(1)
		cluster.Kill(2)
		time.Sleep(30 * time.Second)
		if s := c.Status(); time.Since(s.Current) < 20*time.Second || s.Err != nil {
			t.Errorf("the status is %+v, want at least 20s behind, and no error", s)
		}
		if v, _ := c.Get("k"); v != "v" {
			t.Errorf("the value is %q, want 'v'", v)
		}
	})
}

// A cache resyncs after a partition that outlasts the cluster's history. Keys deleted during the
// partition are removed from it.
func TestCacheAfterGap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := testmode.Context(t)
		cluster := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 20, 100*time.Millisecond, 10
		}))
		require.NoError(t, cluster.DB(0).Put([]byte("old"), nil, nil))

		keys := &util.Range{Start: []byte("a")}
		c, err := cache.Open(ctx, cluster.DB(0), keys)
		require.NoError(t, err)
		clear(keys.Start) // the caller may reuse its range
		defer c.Close()

		cluster.Partition([]int{0}, []int{1, 2})
		db := cluster.DB(1).WithContext(ctx)
		require.NoError(t, db.Delete([]byte("old"), nil))
		for i := range 100 {
			require.NoError(t, db.Put([]byte("new"), fmt.Append(nil, i), nil))
		}
		time.Sleep(time.Second) // for a snapshot

		cluster.Heal()
		_, version, err := db.GetVersioned(ctx, []byte("new"))
		require.NoError(t, err)
		require.NoError(t, c.Wait(ctx, version))
		if got := c.All(); !maps.Equal(got, map[string]string{"new": "99"}) {
			t.Errorf("the cache has %q, want only new=99", got)
		}
	})
}

// A cache whose link is slower than the writes falls behind, and its status shows how far.
func TestCacheWithBacklog(t *testing.T) {
	bubble(t, func(t *testing.T, ctx context.Context, cluster *skifftest.Cluster) {
		c, err := cache.Open(ctx, cluster.Client(), nil)
		require.NoError(t, err)
		defer c.Close()
		for _, i := range cluster.Members() {
			cluster.SetLink(i, skifftest.Client, skifftest.Link{Bandwidth: 50_000})
		}

		type write struct {
			version      uint64
			acknowledged time.Time
		}
		var writes []write
		for range 200 { // 100 kB/s, for 20 s
			batch := new(leveldb.Batch)
			batch.Put([]byte("k"), payload.Incompressible(10_000))
			version, err := cluster.DB(0).WriteIf(ctx, batch)
			require.NoError(t, err)
			writes = append(writes, write{version, time.Now()})
			time.Sleep(100 * time.Millisecond)

			s := c.Status()
			for _, w := range writes {
				if overstated := s.Current.Sub(w.acknowledged); w.version > s.Version && overstated > 0 {
					t.Fatalf("the cache lacks a write from %v before Current", overstated)
				}
			}
		}

		cluster.Heal()
		time.Sleep(5 * time.Second)
		if age := time.Since(c.Status().Current); age > 2*time.Second {
			t.Errorf("after the backlog, Current is %v old, want at most 2s", age)
		}
	})
}

// An outage that uses up a client's RetryCount fails its calls, but does not stop its cache.
func TestCacheWithRetryCount(t *testing.T) {
	bubble(t, func(t *testing.T, ctx context.Context, cluster *skifftest.Cluster) {
		db, err := skiff.Dial(ctx, []string{cluster.Address(0)}, skiff.DialOptions{
			Transport:  cluster.Transport("service"),
			RetryCount: 5,
		})
		require.NoError(t, err)
		defer db.Close()
		c, err := cache.Open(ctx, db, nil)
		require.NoError(t, err)
		defer c.Close()

		for _, i := range cluster.Members() {
			cluster.Kill(i)
		}
		time.Sleep(5 * time.Second)
		for _, i := range cluster.Members() {
			cluster.Restart(i)
		}

		version, err := cluster.Client().PutIfAbsent(ctx, []byte("k"), nil)
		require.NoError(t, err)
		require.NoError(t, c.Wait(ctx, version))
		if _, exists := c.Get("k"); !exists {
			t.Error("the cache lacks a key that was written after the outage")
		}
	})
}

func TestOpenWithoutLeaderNamesTheCause(t *testing.T) {
	bubble(t, func(t *testing.T, ctx context.Context, cluster *skifftest.Cluster) {
		cluster.Partition() // only the client reaches the nodes
		time.Sleep(time.Second)

		for name, db := range map[string]*skiff.DB{"node": cluster.DB(0), "client": cluster.Client()} {
			opening, cancel := context.WithTimeout(ctx, 5*time.Second)
			_, err := cache.Open(opening, db, nil)
			cancel()

			if !errors.Is(err, skiff.ErrNoLeader) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: got %v, want ErrNoLeader and context.DeadlineExceeded", name, err)
			}
			if errors.Is(err, context.Canceled) {
				t.Errorf("%s: got %v, although nothing was canceled", name, err)
			}
		}
	})
}
