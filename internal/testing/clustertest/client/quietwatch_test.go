package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// quietWaits are calls that wait for a change until their deadline. The lock "job" is held.
var quietWaits = map[string]func(ctx context.Context, db *skiff.DB) error{
	"Watch": func(ctx context.Context, db *skiff.DB) (err error) {
		for _, err = range db.Watch(ctx, nil) {
		}
		return err
	},
	"lock.Take": func(ctx context.Context, db *skiff.DB) error {
		_, err := lock.Take(ctx, db, "job", lock.Options{})
		return err
	},
}

// waitQuietly starts a cluster, and runs wait on a client of node 0 until a deadline. It calls
// meanwhile when the wait has begun, and reports whether the client has stayed at its node.
func waitQuietly(t *testing.T, wait func(context.Context, *skiff.DB) error, meanwhile func(*skifftest.Cluster)) (stayed bool) {
	c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Timing = skiff.Timing{} }))
	c.SetLinks(skifftest.Link{Delay: 100 * time.Microsecond})
	jobLock, err := lock.Take(t.Context(), c.DB(1), "job", lock.Options{})
	require.NoError(t, err)
	defer jobLock.Close(t.Context())
	db, err := skiff.Dial(t.Context(), []string{c.Address(0)}, skiff.DialOptions{Transport: c.Transport("client")})
	require.NoError(t, err)
	defer db.Close()

	time.AfterFunc(100*time.Millisecond, func() { meanwhile(c) })
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if err := wait(ctx, db); !errors.Is(err, context.DeadlineExceeded) || ctx.Err() == nil {
		t.Errorf("got %v, want a timeout at the deadline", err)
	}
	stats, err := db.NodeStats(t.Context())
	require.NoError(t, err)
	c.Heal()
	return stats.Address == c.Address(0)
}

func TestQuietWaitKeepsTheClientAtItsNode(t *testing.T) {
	t.Parallel()
	for name, wait := range quietWaits {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				if stayed := waitQuietly(t, wait, func(*skifftest.Cluster) {}); !stayed {
					t.Error("the client has left its healthy node")
				}
			})
		})
	}
}

func TestShortWatchLeavesAPartitionedNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		partition := func(c *skifftest.Cluster) { c.Partition([]int{0}, []int{1, 2}) }
		if stayed := waitQuietly(t, quietWaits["Watch"], partition); stayed {
			t.Error("the client stays at a node that is cut off")
		}
	})
}
