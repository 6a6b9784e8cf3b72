package sources

import (
	"context"
	"fmt"
	"time"

	"github.com/skiffdb/skiff"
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
