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
	"github.com/skiffdb/skiff/internal/rpc/secure"
)

// Remote is a client of a cluster that was given as a list of addresses and discovery sources.
type Remote struct {
	*skiff.DB

	list   []string // as given to Connect
	dialed []string // the addresses that list had then
}

// Dial connects to the nodes of a cluster. It must make a request on the connection, so that a
// cluster without a quorum counts as unreachable.
type Dial func(ctx context.Context, nodes []string) (*skiff.DB, error)

// Connect connects to a remote cluster, given as a list of addresses and discovery sources. It
// gives up after 30 seconds. The caller must close the result.
//
// If the first attempt times out after five seconds, Connect calls onTimeout with the error, and
// tries again. This gives early feedback to an operator who checks the status of a job that was
// just set up.
func Connect(ctx context.Context, list []string, dial Dial, onTimeout func(error)) (*Remote, error) {
	remote := &Remote{list: list}
	inTime, err := remote.connect(ctx, 5*time.Second, dial)
	if err != nil && !inTime && ctx.Err() == nil {
		onTimeout(err)
		_, err = remote.connect(ctx, 25*time.Second, dial)
	}

	if err != nil {
		return nil, err
	}
	return remote, nil
}

// connect makes one attempt. inTime is false if the timeout has expired, or ctx is done.
func (r *Remote) connect(ctx context.Context, timeout time.Duration, dial Dial) (inTime bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	r.dialed, err = Resolve(ctx, r.list)
	if err != nil {
		err = fmt.Errorf("find its addresses: %w", err)
	} else {
		r.DB, err = r.dial(ctx, dial)
	}
	return ctx.Err() == nil, err
}

// dial connects to the resolved addresses. skiff.Dial refuses mDNS without TLS, but here it does not
// see the source. So the client is checked afterwards, before any key is sent or received.
func (r *Remote) dial(ctx context.Context, dial Dial) (*skiff.DB, error) {
	db, err := dial(ctx, slices.Clone(r.dialed))
	if err != nil {
		return nil, err
	}
	if err := NeedsTLS(r.list); err != nil && !secure.RequiredBy(db) {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

const (
	// moveCheckInterval is how often UntilMoved checks whether a remote cluster has moved.
	moveCheckInterval = 10 * time.Second
	// moveCheckTimeout limits each request of such a check.
	moveCheckTimeout = 5 * time.Second
)

var errMoved = errors.New("the cluster is unreachable, and has new addresses")

// UntilMoved calls run, and cancels it if the client reaches no leader while the discovery sources
// find an address that was not dialed. The caller can then connect again. The client itself would
// retry its old addresses forever: the program has dialed it, without [skiff.DialOptions.Discover].
func (r *Remote) UntilMoved(ctx context.Context, run func(context.Context) error) error {
	if !slices.ContainsFunc(r.list, address.IsSource) {
		return run(ctx)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	var checking sync.WaitGroup
	defer checking.Wait()
	defer cancel(nil)

	checking.Go(func() {
		for syncutil.Sleep(ctx, moveCheckInterval) {
			if !r.hasLeader(ctx) && r.hasNewAddress(ctx) {
				cancel(errMoved)
			}
		}
	})
	return run(ctx)
}

// hasLeader is false too if a node at an old address answers, but has lost its cluster.
func (r *Remote) hasLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, moveCheckTimeout)
	defer cancel()

	stats, err := r.NodeStats(ctx)
	return err == nil && stats.Leader != ""
}

func (r *Remote) hasNewAddress(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, moveCheckTimeout)
	defer cancel()

	found, _ := Resolve(ctx, r.list) // a source that fails has no new address
	return slices.ContainsFunc(found, func(a string) bool { return !slices.Contains(r.dialed, a) })
}
