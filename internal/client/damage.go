package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// corruptionExpiry is how long a client remembers that a view read corrupt data at a node.
const corruptionExpiry = time.Hour

// readWithFailover is like withFailover, but also retries after ErrCorrupt, once per node, and
// after a move to a faster node. So attempt may be called again after it has succeeded.
func (c *Client) readWithFailover(
	ctx context.Context, consistency byte, attempt func(ctx context.Context, node string) error,
) error {
	var damaged []string // the nodes that have returned ErrCorrupt
	for {
		var lastNode string
		err := c.withFailover(ctx, func(ctx context.Context, node string) error {
			lastNode = node
			begun := time.Now()
			err := attempt(ctx, node)
			c.noteRead(consistency, time.Since(begun))
			return err
		})
		if (err == nil || errors.Is(err, leveldb.ErrNotFound)) && c.movedFrom(ctx, lastNode) {
			continue
		}
		if err == nil || ctx.Err() != nil || !errors.Is(err, errs.ErrCorrupt) || slices.Contains(damaged, lastNode) {
			return err
		}

		c.failOver(lastNode)
		damaged = append(damaged, lastNode)
		if len(damaged) >= c.nodeCount() {
			return err
		}
	}
}

// handleViewCorruption fails over from a node at which a view has read corrupt data, and returns
// the read's error. opened is when the view was opened.
//
// If a node without known corruption remains, the error also matches ErrViewLost, which makes
// callers retry with a new view. A view that was opened after its node's corruption was known gets
// the plain error, because the client has evidently found no better node.
func (c *Client) handleViewCorruption(node string, opened time.Time, err error) error {
	c.failOver(node)

	c.mu.Lock()
	defer c.mu.Unlock()
	knownCorrupt := func(node string) bool { return time.Since(c.corruptSince[node]) < corruptionExpiry }
	if !knownCorrupt(node) {
		c.corruptSince[node] = time.Now()
	}

	openedDespiteCorruption := opened.After(c.corruptSince[node])
	intactNodeRemains := slices.ContainsFunc(c.nodes, func(n string) bool { return !knownCorrupt(n) })
	if openedDespiteCorruption || !intactNodeRemains {
		return err
	}
	return fmt.Errorf("%w with %s: %w", errs.ErrViewLost, node, err)
}
