package sources

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Connect connects to a remote cluster, given as a list of addresses and discovery sources. It
// gives up after 30 seconds. dial must make a request on the connection, so that a cluster without
// a quorum counts as unreachable.
//
// If the first attempt times out after five seconds, Connect calls onTimeout with the error, and
// tries again. This gives early feedback to an operator who checks the status of a job that was
// just set up.
func Connect(
	ctx context.Context, list []string,
	dial func(ctx context.Context, nodes []string) (*skiff.DB, error), onTimeout func(error),
) (*skiff.DB, error) {
	db, inTime, err := connect(ctx, 5*time.Second, list, dial)
	if err != nil && !inTime && ctx.Err() == nil {
		onTimeout(err)
		db, _, err = connect(ctx, 25*time.Second, list, dial)
	}
	return db, err
}

// connect makes one attempt. inTime is false if the timeout has expired, or ctx is done.
func connect(
	ctx context.Context, timeout time.Duration, list []string, dial func(context.Context, []string) (*skiff.DB, error),
) (db *skiff.DB, inTime bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	nodes, err := Resolve(ctx, list)
	if err != nil {
		err = fmt.Errorf("find its addresses: %w", err)
	} else {
		db, err = dial(ctx, nodes)
	}
	return db, ctx.Err() == nil, err
}

const (
	// moveCheckInterval is how often UntilMoved checks whether a remote cluster has moved.
	moveCheckInterval = 10 * time.Second
	// moveCheckTimeout limits each request of such a check.
	moveCheckTimeout = 5 * time.Second
)

var errMoved = errors.New("the cluster is unreachable, and has new addresses")

// UntilMoved calls run, and cancels it if db reaches no leader while the discovery sources in list
// find an address that is not in dialed. The caller can then connect again. db itself would retry its
// old addresses forever: the program has dialed it, without [skiff.DialOptions.Discover].
func UntilMoved(ctx context.Context, db *skiff.DB, list, dialed []string, run func(context.Context) error) error {
	if !slices.ContainsFunc(list, address.IsSource) {
		return run(ctx)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	var checking sync.WaitGroup
	defer checking.Wait()
	defer cancel(nil)
	checking.Go(func() {
		for syncutil.Sleep(ctx, moveCheckInterval) {
			if !hasLeader(ctx, db) && findsNewAddress(ctx, list, dialed) {
				cancel(errMoved)
			}
		}
	})
	return run(ctx)
}

// hasLeader is false too if a node of the old addresses answers, but has lost its cluster.
func hasLeader(ctx context.Context, db *skiff.DB) bool {
	ctx, cancel := context.WithTimeout(ctx, moveCheckTimeout)
	defer cancel()
	stats, err := db.NodeStats(ctx)
	return err == nil && stats.Leader != ""
}

func findsNewAddress(ctx context.Context, list, dialed []string) bool {
	ctx, cancel := context.WithTimeout(ctx, moveCheckTimeout)
	defer cancel()
	found, _ := Resolve(ctx, list) // a source that fails has no new address
	return slices.ContainsFunc(found, func(a string) bool { return !slices.Contains(dialed, a) })
}
