package cliffs_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// wantNoFailure makes calls at a rate per second for five seconds, each with its own number.
func wantNoFailure(t *testing.T, rate float64, timeout time.Duration, call func(ctx context.Context, n int64) error) {
	t.Helper()
	var count atomic.Int64
	calls := load.Open(rate, 5*time.Second, timeout, func(ctx context.Context) error { return call(ctx, count.Add(1)) })
	if failed := calls.Where(func(c load.Call) bool { return c.Err != nil }); len(failed) > 0 {
		t.Errorf("%d of %d calls failed, want none; the first: %v", len(failed), len(calls), failed[0].Err)
	}
}

// A lease for a second fits for less time than its grant takes.
func TestShortTTLsDoNotQueue(t *testing.T) {
	atFollowerAndByDial(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		wantNoFailure(t, 100, time.Second, func(ctx context.Context, n int64) error {
			return db.WithTTL([]time.Duration{time.Second, time.Hour}[n%2]).WithContext(ctx).Put(keyOf(n), nil, nil)
		})
	})
}

// putAndAwaitExpiry returns an error unless a new key is gone within its TTL and a margin.
func putAndAwaitExpiry(db *skiff.DB, key []byte, ttl, margin time.Duration) error {
	if err := db.WithTTL(ttl).Put(key, nil, nil); err != nil {
		return err
	}
	time.Sleep(ttl + margin)
	exists, err := db.Has(key, nil)
	if exists {
		return fmt.Errorf("a key has outlived its TTL of %v by %v", ttl, margin)
	}
	return err
}

// Expiry is a background write, after each of which the leader pauses while others write.
func TestKeysExpireOnTimeBesideWrites(t *testing.T) {
	atFollowerAndByDial(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() {
			load.Open(50, 10*time.Second, time.Second, func(context.Context) error { return db.Put(keyOf("other"), nil, nil) })
		})
		wantNoFailure(t, 50, time.Minute, func(_ context.Context, n int64) error {
			return putAndAwaitExpiry(db, keyOf(n), 2*time.Second, 3*time.Second)
		})
	})
}

// Writes that wait during a partition must not share the pending lease of a longer TTL.
func TestSlowGrantsDoNotStretchTTLs(t *testing.T) {
	atFollowerAndByDial(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
		c.SetLinks(skifftest.Link{})
		isolated := follower(c)
		c.Partition([]int{isolated}, []int{(isolated + 1) % 3, (isolated + 2) % 3})
		time.AfterFunc(4*time.Second, c.Heal)
		wantNoFailure(t, 100, time.Minute, func(_ context.Context, n int64) error {
			return putAndAwaitExpiry(db, keyOf(n), time.Duration(1+n%4)*time.Second, 900*time.Millisecond)
		})
	})
}

func TestManyPutsOnOneWithCommitHandle(t *testing.T) {
	atFollowerAndByDial(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		everywhere := db.WithCommit(skiff.CommitAll)
		wantNoFailure(t, 500, time.Second, func(ctx context.Context, n int64) error {
			return everywhere.WithContext(ctx).Put(keyOf(n), nil, nil)
		})
	})
}

// More callers than a connection has slots wait for a slow member, each with its own handle. Others
// wait for a hot key.
func TestWaitingRequestsLeaveRoomForOthers(t *testing.T) {
	atFollowerAndByDial(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
		slow, leader := (follower(c)+1)%3, c.Address(c.WaitLeader())
		c.SlowDisk(slow, time.Minute)
		defer c.HealDisk(slow)
		var waiting sync.WaitGroup
		defer waiting.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for i := range 2 * rpc.MaxRequests {
			waiting.Go(func() { _ = db.WithCommit(skiff.CommitAll).WithContext(ctx).Put(keyOf(i), nil, nil) })
		}
		for range rpc.MaxRequests / 2 {
			waiting.Go(func() { _ = db.Update(ctx, func(tx *skiff.Tx) error { return counter(tx, 0) }) })
		}
		time.Sleep(3 * time.Second)
		wantNoFailure(t, 20, time.Second, func(ctx context.Context, n int64) error {
			return db.WithCommit(skiff.CommitQuorum, leader).WithContext(ctx).Put(keyOf("other", n), nil, nil)
		})
	})
}

func TestWaitingRequestsDoNotFillTheSlowStart(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		method byte
		call   func(ctx context.Context, db *skiff.DB)
	}{
		"commit level": {method: protocol.MethodReached, call: func(ctx context.Context, db *skiff.DB) {
			_ = db.WithCommit(skiff.CommitAll).WithContext(ctx).Put([]byte("other"), nil, nil)
		}},
		"WaitFor": {method: protocol.MethodAdmin, call: func(ctx context.Context, db *skiff.DB) {
			_ = db.Cluster().WaitFor(ctx, "10.0.0.1:9490")
		}},
		"Checksum":     {method: protocol.MethodChecksum, call: func(ctx context.Context, db *skiff.DB) { _, _ = db.Checksum(ctx) }},
		"CompactRange": {method: protocol.MethodCompact, call: func(_ context.Context, db *skiff.DB) { _ = db.CompactRange(util.Range{}) }},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				db := dialWithDelay(t, test.method, time.Second)

				var waiting sync.WaitGroup
				defer waiting.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for range 200 { // the slow start begins with 64
					waiting.Go(func() { test.call(ctx, db) })
				}

				synctest.Wait()
				begun := time.Now()
				clustertest.WantAbsent(t, db, "k")
				if time.Since(begun) > 0 {
					t.Errorf("a get has waited for %v, want no wait", time.Since(begun))
				}
			})
		})
	}
}

// After a failover, each watch waits in a request of its own, on a new connection.
func TestResumedWatchesDoNotFillTheSlowStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		follower := (c.WaitLeader() + 1) % 3
		db, err := skiff.Dial(t.Context(), []string{c.Address(follower)}, skiff.DialOptions{Transport: c.Transport("app")})
		require.NoError(t, err)

		var watching sync.WaitGroup
		defer watching.Wait()
		defer db.Close()
		for range protocol.MaxWatches {
			watching.Go(func() {
				for range db.Watch(t.Context(), nil) {
				}
			})
		}

		time.Sleep(time.Second)
		c.Stop(follower)
		time.Sleep(time.Second)

		begun := time.Now()
		clustertest.WantAbsent(t, db, "k")
		if time.Since(begun) > 100*time.Millisecond {
			t.Errorf("a get has waited for %v, want at most 100ms", time.Since(begun))
		}
	})
}

// A cache closes and reopens its watch after the initial snapshot.
func TestClosingWatchesDoNotCountAgainstTheLimit(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := dialWithDelay(t, protocol.MethodCloseWatch, oneWay)
		var caches []*cache.Cache
		for range protocol.MaxWatches {
			c, err := cache.Open(t.Context(), db, util.BytesPrefix(keyOf("k")))
			require.NoError(t, err)
			defer c.Close()
			caches = append(caches, c)
		}
		version, err := db.PutIfAbsent(t.Context(), keyOf("k"), nil)
		require.NoError(t, err)
		for _, c := range caches {
			require.NoError(t, c.Wait(clustertest.Context(t), version))
		}
	})
}

// dialWithDelay returns a new client of a node that serves one method late.
func dialWithDelay(t *testing.T, delayed byte, delay time.Duration) *skiff.DB {
	ctx := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
		return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
			if method == delayed {
				syncutil.Sleep(ctx, delay)
			}
			return serve(ctx, method, payload)
		}
	})
	n, network := clustertest.StartSingleNode(t, ctx, nil)
	db, err := skiff.Dial(t.Context(), []string{n.Address()}, skiff.DialOptions{Transport: network.Host("app")})
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}
