package client

import (
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/rpc"
)

// Some members may be unreachable: a node can be down, or its address may not be routable from the
// client, for example behind a port forward. Dialling such a node takes until the timeout. So if
// the client knows other nodes, a request waits only briefly for a connection. The dial continues
// in the background for later requests.

// dialAttempt is an attempt to connect to a node, and its result.
type dialAttempt struct {
	done chan struct{} // closed when the other fields are set
	conn *rpc.Conn
	poll *sharedPoll // multiplexes the watches on conn; nil if err is set
	err  error
}

// needsRetry reports whether the attempt has failed, or its connection is no longer usable.
func (a *dialAttempt) needsRetry() bool {
	select {
	case <-a.done:
		return a.err != nil || !a.conn.Usable()
	default:
		return false
	}
}

// connTo returns the connection to a node, and dials if necessary. It returns ErrUnreachable if the
// dial takes longer than wait.
func (c *Client) connTo(ctx context.Context, node string, wait time.Duration) (*rpc.Conn, error) {
	dial := c.currentDial(node)
	select {
	case <-dial.done:
		return dial.conn, dial.err
	default:
	}
	if wait <= 0 {
		return nil, errNotConnectedYet(node)
	}

	timeout := time.NewTimer(wait)
	defer timeout.Stop()
	select {
	case <-dial.done:
		return dial.conn, dial.err
	case <-timeout.C:
		return nil, errNotConnectedYet(node)
	case <-ctx.Done():
		return nil, errs.Unreachable(node, errs.ContextError(ctx))
	}
}

func errNotConnectedYet(node string) error {
	return errs.Unreachable(node, errors.New("no connection yet"))
}

// currentDial returns the current attempt to connect to a node, and starts a new attempt if
// necessary.
func (c *Client) currentDial(node string) *dialAttempt {
	c.mu.Lock()
	defer c.mu.Unlock()
	dial := c.dials[node]
	if dial != nil && !dial.needsRetry() {
		return dial
	}

	dial = &dialAttempt{done: make(chan struct{}), err: c.ctx.Err()}
	c.dials[node] = dial
	if dial.err != nil { // the client is closed
		close(dial.done)
		return dial
	}

	c.wg.Go(func() {
		defer close(dial.done)
		dial.conn, dial.err = c.peers.Conn(c.ctx, node) // has its own timeout
		dial.err = c.classifyDialError(node, dial.err)
		if dial.err == nil {
			dial.poll = &sharedPoll{client: c, node: node, conn: dial.conn, waiting: map[uint64]chan<- answer{}}
		}
	})
	return dial
}

// deniedIfTokenRefused converts a refused access token to ErrDenied. All nodes know the same
// tokens, so a retry cannot succeed.
func deniedIfTokenRefused(err error) error {
	if errors.Is(err, rpc.ErrToken) {
		return errs.WithCause(errs.ErrDenied, err)
	}
	return err
}

// dialWait returns how long a request waits for a connection. With other nodes to try, that is
// rpc.Stagger (the delay of a hedged request) or four round trips, whichever is longer: a dial
// with TLS takes a little more than three. Otherwise the request waits for the dial's result.
func (c *Client) dialWait() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.nodes) > 1 {
		return sched.Extend(max(rpc.Stagger, 4*time.Duration(c.roundTrip.Load())))
	}
	return sched.Extend(2 * c.timeout) // longer than any dial
}
