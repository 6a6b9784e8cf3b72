package watch_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// firstChange returns the first change that a watch of the prefix "a/" delivers.
func firstChange(t *testing.T, db *skiff.DB, options ...skiff.WatchOption) (skiff.Change, error) {
	for commit, err := range db.Watch(clustertest.Context(t), util.BytesPrefix([]byte("a/")), options...) {
		if err != nil {
			return skiff.Change{}, err
		}
		if len(commit.Changes) > 0 {
			return commit.Changes[0], nil
		}
	}
	return skiff.Change{}, errors.New("the watch has ended")
}

// A service calls KeepPrevious at each start, and then resumes its watch.
func TestRepeatedKeepPreviousKeepsTheValues(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func(c *skifftest.Cluster, node int){
		"in sync": func(*skifftest.Cluster, int) {},
		"lagging": func(c *skifftest.Cluster, node int) { c.SlowDisk(node, 8*time.Second) },
		"without a leader at first": func(c *skifftest.Cluster, node int) {
			c.Partition([]int{node}, []int{(node + 1) % 3, (node + 2) % 3})
			time.AfterFunc(4*time.Second, c.Heal)
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				db, service := c.DB(c.WaitLeader()), (c.WaitLeader()+1)%3
				require.NoError(t, db.Cluster().KeepPrevious(t.Context(), clustertest.Prefixes("a/", "b/")...))
				clustertest.MustPut(t, db, "a/1", "old")
				_, version, err := db.GetVersioned(t.Context(), []byte("a/1"))
				require.NoError(t, err)
				c.Settle(service)
				disturb(c, service)
				defer c.HealDisk(service)
				clustertest.MustPut(t, db, "a/1", "new")

				ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second) // less than the lag
				defer cancel()
				require.NoError(t, c.DB(service).Cluster().KeepPrevious(ctx, clustertest.Prefixes("b/", "a/")...))
				if change, err := firstChange(t, db, skiff.AfterVersion(version), skiff.WithPrevious()); string(change.Previous) != "old" {
					t.Errorf("got %+v, %v, want the previous value", change, err)
				}
				require.NoError(t, c.DB(service).Cluster().KeepPrevious(ctx, []byte("a/")))
				other := (service + 1) % 3 // the leader may still cache the commit for the first watch
				c.Settle(other)
				if _, err := firstChange(t, c.DB(other), skiff.AfterVersion(version),
					skiff.WithPrevious()); !errors.Is(err, skiff.ErrCompacted) {
					t.Errorf("after a change of the prefixes: got %v, want ErrCompacted", err)
				}
			})
		})
	}
}

// A leader without a quorum cannot know that its prefixes are still the current ones.
func TestRepeatedKeepPreviousNeedsAQuorum(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.WaitLeader()
		cluster := c.Node(leader).DB().Cluster()
		require.NoError(t, cluster.KeepPrevious(t.Context(), []byte("a/")))
		c.Isolate(leader)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := cluster.KeepPrevious(ctx, []byte("a/")); !errors.Is(err, skiff.ErrNoLeader) {
			t.Errorf("got %v, want ErrNoLeader", err)
		}
	})
}
