package watch_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A watch returns progress notifications even while its keys change continuously.
func TestProgressBetweenChanges(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		for name, db := range map[string]*skiff.DB{"a client": clustertest.Dial(c), "a node": c.Node(1).DB()} {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			var writing sync.WaitGroup
			writing.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					time.Sleep(10 * time.Millisecond)
					_ = c.Node(0).DB().WithContext(ctx).Put([]byte("k"), fmt.Append(nil, i), nil)
				}
			})

			notifications, changes := 0, 0
			for commit, err := range db.Watch(ctx, nil, skiff.ProgressEvery(time.Second)) {
				if ctx.Err() != nil {
					break
				}
				require.NoError(t, err)
				if len(commit.Changes) == 0 {
					notifications++
				}
				changes += len(commit.Changes)
			}
			writing.Wait()

			if notifications < 15 {
				t.Errorf("at %s: %d progress notifications in 30 s, want at least 15", name, notifications)
			}
			if changes < 1000 {
				t.Errorf("at %s: %d changes in 30 s, want at least 1000", name, changes)
			}
		}
	})
}

// An idle watch fails with ErrDenied soon after its caller loses read permission.
func TestIdleWatchLosesPermission(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		mine := skiff.Rights{Read: clustertest.Prefixes("a/")}
		c, a := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{"app": mine})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		begun := false
		for _, err := range c.As(a, "app").Watch(ctx, util.BytesPrefix([]byte("a/")), skiff.ProgressEvery(time.Second)) {
			if !begun {
				require.NoError(t, err)
				begun = true
				require.NoError(t, c.Node(0).DB().Cluster().Revoke(ctx, "app", mine))
			} else if err != nil && !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("after the permission was revoked: got %v, want no error or ErrDenied", err)
			}
		}
		if ctx.Err() != nil {
			t.Error("the watch is still running")
		}
	})
}

// A client's idle watch detects that its node is partitioned, and resumes on another node.
func TestIdleWatchAtNodeThatIsCutOff(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		far := c.Follower()
		client := clustertest.DialFrom(t, c, c.Addrs[far], c.Addrs[(far+1)%3], c.Addrs[(far+2)%3])
		begun := false
		for commit, err := range client.Watch(clustertest.Context(t), nil, skiff.ProgressEvery(time.Second)) {
			require.NoError(t, err)
			if len(commit.Changes) > 0 {
				break
			}
			if !begun {
				begun = true
				c.Net.Partition(c.Addrs, []string{c.Addrs[far]}, []string{c.Addrs[(far+1)%3], c.Addrs[(far+2)%3]})
				require.NoError(t, c.Node((far+1)%3).DB().Put([]byte("k"), nil, nil))
			}
		}
	})
}

// A node with many watches sends progress notifications less often, also to clients.
func TestProgressWithManyWatches(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const addr, crowd = "/ip4/10.0.0.1/tcp/9490", 20_000
		network := memnet.New()
		node := clustertest.StartNode(t, t.Context(), addr, skiff.Options{InMemory: true, Transport: network.Host(addr)})
		db, err := skiff.Dial(t.Context(), []string{addr}, skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer db.Close()
		for range crowd {
			defer node.Feed.Watch(nil, node.Machine.Applied()).Close()
		}

		for progress, want := range map[time.Duration]time.Duration{
			time.Second:      time.Second,
			10 * time.Second: 30 * time.Second,
			time.Minute:      time.Minute,
		} {
			notifications, last := 0, time.Now()
			for commit, err := range db.Watch(t.Context(), util.BytesPrefix([]byte("k")), skiff.ProgressEvery(progress)) {
				require.NoError(t, err)
				took := time.Since(last).Round(time.Second)
				if notifications > 0 && took != want || commit.Stale {
					t.Errorf("progress notification %d with an interval of %v arrived after %v, want %v",
						notifications, progress, took, want)
				}
				last = time.Now()
				if notifications++; notifications == 5 {
					break
				}
			}
		}
	})
}
