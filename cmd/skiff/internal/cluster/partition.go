package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// probeTimeout bounds the time that a failed command spends asking a node whether it runs.
const probeTimeout = 2 * time.Second

// partitionError is an ErrUnreachable from a member, for a node that this command can reach.
type partitionError struct {
	node string
	err  error
}

func (e *partitionError) Error() string {
	return fmt.Sprintf("partition: %[1]s is running, but a member cannot reach it. Check that all members can connect to %[1]s: %[2]q",
		e.node, e.err)
}

func (e *partitionError) Unwrap() error { return e.err }

// requestAbout is [cli.Client.Cluster] for a request that makes a member contact node. If the
// member cannot reach node, requestAbout asks node itself, to tell a partition from a node that is
// down.
func requestAbout(
	ctx context.Context, c *cli.Client, node string, do func(context.Context, skiff.Cluster) error,
) error {
	connected := false
	err := c.Cluster(ctx, func(ctx context.Context, cluster skiff.Cluster) error {
		connected = true
		return do(ctx, cluster)
	})

	if connected && isUnreachable(err, node) && isRunning(ctx, c, node) {
		return cli.WithoutHeadline(&partitionError{node, err}) // it would ask whether the node is running
	}
	return err
}

// isUnreachable reports whether err is an ErrUnreachable for node, and not for the member that the
// command is connected to.
func isUnreachable(err error, node string) bool {
	canonical, parseErr := address.Canonical(node)
	isAboutNode := func(p problem.Problem) bool { return p.Member == canonical }
	return parseErr == nil && errors.Is(err, skiff.ErrUnreachable) && !errors.Is(err, skiff.ErrNoLeader) &&
		slices.ContainsFunc(problem.All(err), isAboutNode)
}

// isRunning reports whether node answers this command.
func isRunning(ctx context.Context, c *cli.Client, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return c.DialPinned(ctx, node, func(db *skiff.DB) error {
		_, err := db.NodeStats(ctx)
		return err
	}) == nil
}
