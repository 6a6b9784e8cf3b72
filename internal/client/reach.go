package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc"
)

// A client may not reach each member: a node can be down, or have an address that is not routable
// from the client, as behind a port forward. Then connecting ends with a timeout. So a request
// waits for a connection only for a moment if there is another node. The dial continues in the
// background, for later requests.

// connecting is an attempt to connect to a node, with its result.
type connecting struct {
	done chan struct{} // closed when the rest is set
	conn *rpc.Conn
	poll *sharedPoll // nil if err is set
	err  error
}

// over reports whether a new attempt is due.
func (a *connecting) over() bool {
	select {
	case <-a.done:
		return a.err != nil || !a.conn.Usable()
	default:
		return false
	}
}

// reach returns the connection to a node, and opens one if necessary. It returns an error after
// patience has passed.
func (c *Client) reach(ctx context.Context, node string, patience time.Duration) (*rpc.Conn, error) {
	a := c.connecting(node)
	select {
	case <-a.done:
		return a.conn, a.err
	default:
	}
	if patience <= 0 {
		return nil, notYetReached(node)
	}
	enough := time.NewTimer(patience)
	defer enough.Stop()
	select {
	case <-a.done:
		return a.conn, a.err
	case <-enough.C:
		return nil, notYetReached(node)
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %s: %w", errs.ErrUnreachable, node, errs.ContextError(ctx))
	}
}

func notYetReached(node string) error {
	return fmt.Errorf("%w: %s: no connection yet", errs.ErrUnreachable, node)
}

// connecting returns the current attempt to connect to a node. It begins a new one if necessary.
func (c *Client) connecting(node string) *connecting {
	c.mu.Lock()
	defer c.mu.Unlock()
	a := c.links[node]
	if a != nil && !a.over() {
		return a
	}
	a = &connecting{done: make(chan struct{}), err: c.ctx.Err()}
	c.links[node] = a
	if a.err != nil {
		close(a.done)
		return a
	}
	c.wg.Go(func() {
		defer close(a.done)
		a.conn, a.err = c.peers.Conn(c.ctx, node) // has a timeout of its own
		if a.err = c.useless(node, a.err); a.err == nil {
			a.poll = &sharedPoll{client: c, node: node, conn: a.conn, waiting: map[uint64]chan<- answer{}}
		}
	})
	return a
}

// denied makes the refusal of an access token an ErrDenied. All nodes know the same tokens, so
// another attempt is useless.
func denied(err error) error {
	if errors.Is(err, rpc.ErrToken) {
		return errs.WithCause(errs.ErrDenied, err)
	}
	return err
}

// patience returns how long a request waits for a connection to a node: a moment, longer if nodes
// answer slowly, and until the attempt has ended if there is no other node.
func (c *Client) patience() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.nodes) > 1 {
		return max(rpc.Stagger, 3*time.Duration(c.answerTime.Load()))
	}
	return 2 * c.timeout // more than an attempt takes
}
