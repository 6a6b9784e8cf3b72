package client

import (
	"cmp"
	"context"
	"errors"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc"
)

// Call sends an idempotent request to the current node, and fails over if necessary.
func (c *Client) Call(ctx context.Context, method byte, payload []byte) (reply []byte, err error) {
	err = c.withFailover(ctx, func(ctx context.Context, node string) (err error) {
		reply, err = c.callNode(ctx, node, method, payload)
		return err
	})
	return reply, err
}

// read is Call for reads. It also fails over if a node times out, for example because it lags
// behind the leader, or if the node's data is corrupt.
func (c *Client) read(ctx context.Context, method, consistency byte, payload []byte) (reply []byte, err error) {
	err = c.readWithFailover(ctx, consistency, func(ctx context.Context, node string) (err error) {
		reply, err = c.callNode(ctx, node, method, payload)
		return protocol.TooSlow(ctx, err) // marks a node's timeout as a reason to fail over
	})
	return reply, err
}

// Ask is Call with a request and a reply in msgpack.
func (c *Client) Ask(ctx context.Context, method byte, request, reply any) error {
	payload, err := msgpack.Marshal(request)
	if err != nil {
		return err
	}
	data, err := c.Call(ctx, method, payload)
	if err != nil {
		return err
	}
	return msgpackutil.Unmarshal(data, reply)
}

// Change changes the membership or transfers the leadership. After an attempt that may have taken
// effect, it sets ch.Again, so that the retry also succeeds if the change is already made.
func (c *Client) Change(ctx context.Context, ch membership.Change) error {
	mayHaveApplied := false
	return c.withFailover(ctx, func(ctx context.Context, node string) error {
		if ch.NamesTerm() {
			term, err := c.askTerm(ctx, node)
			if err != nil {
				return err
			}
			ch.Term = term
		}

		ch.Again = mayHaveApplied
		payload, err := ch.Encode()
		if err != nil {
			return err
		}
		_, err = c.callNode(ctx, node, protocol.MethodAdmin, payload)

		// A node that is not yet a member has changed nothing, so Again stays unset.
		answer := protocol.DecodeError(err)
		awaitsAdmission := errors.Is(answer, errs.ErrNotMember) && errors.Is(answer, errs.ErrNoLeader)
		notSent := errors.Is(err, errs.ErrUnreachable) || errors.Is(err, errs.ErrPeerRefused)
		if !awaitsAdmission && !notSent {
			mayHaveApplied = true
		}
		return err
	})
}

// askTerm returns a node's Raft term. Unlike askCluster, it reports a refusal that no retry can cure.
func (c *Client) askTerm(ctx context.Context, node string) (uint64, error) {
	reply, err := c.callNode(ctx, node, protocol.MethodCluster, nil)
	if err != nil {
		return 0, err
	}

	var view protocol.ClusterView
	err = msgpackutil.Unmarshal(reply, &view)
	return view.Term, err
}

// callNode sends a request to one node, without failover. It redials once if the connection was
// closed before the request was sent.
func (c *Client) callNode(ctx context.Context, node string, method byte, payload []byte) ([]byte, error) {
	if err := checkRequestSize(payload); err != nil {
		return nil, err
	}

	for redialled := false; ; redialled = true {
		conn, err := c.connTo(ctx, node, c.dialWait())
		if err != nil {
			return nil, err
		}
		c.setLastUsed(node)
		reply, closed, err := c.callOn(ctx, conn, node, method, payload)
		if !closed || redialled {
			return reply, err
		}
	}
}

// callOn sends a request on a connection to node. closed means that the connection was closed before
// the request was sent.
func (c *Client) callOn(
	ctx context.Context, conn *rpc.Conn, node string, method byte, payload []byte,
) (reply []byte, closed bool, err error) {
	if protocol.Waits(method) {
		conn.GrowWindow()
	}
	return c.peers.CallOn(ctx, conn, node, method, protocol.WithDeadline(ctx, payload))
}

// withFailover calls attempt with one node after another. It returns on success, after an error
// that every node would return, when ctx is done, or when the retries are used up. ctx need not be
// cancelled with the client: Close closes the connections, which fails every attempt.
func (c *Client) withFailover(ctx context.Context, attempt func(ctx context.Context, node string) error) error {
	if ctx.Err() != nil {
		return errs.ContextError(ctx)
	}

	var bestErr error // the most informative error of the earlier attempts
	var refused refusals
	for try := 0; ; try++ {
		node := c.Node()
		err := attempt(ctx, node)
		switch {
		case err == nil:
			return nil
		case c.ctx.Err() != nil:
			return leveldb.ErrClosed
		case rpc.Answered(err) && !protocol.RetryElsewhere(err): // every node would return this error
			return protocol.DecodeError(err)
		case session.IsPermanent(err), errors.Is(err, errs.ErrTooLarge):
			return err
		case ctx.Err() != nil && !rpc.Answered(err):
			syncutil.Signal(c.refresh) // check whether the node is alive
			if ctx.Err() == context.Canceled && errors.Is(err, errs.ContextError(ctx)) {
				err = nil // unlike a timeout, a cancellation says nothing about the node
			}
			return session.GaveUp(errs.ContextError(ctx), cmp.Or(bestErr, err))
		}

		// Only this node has failed. Remember its error, and try the next node after a backoff.
		bestErr = session.BetterError(bestErr,
			&session.NodeError{Node: node, Err: protocol.NoAnswer(node, protocol.DecodeError(err))})
		c.failOver(node)
		refused.add(node, err)
		if c.endsRequest(ctx, refused) {
			return errs.WithCause(errs.ErrDenied, bestErr)
		}

		stop := c.retry.Pause(ctx, try, c.ctx.Done())
		switch {
		case c.ctx.Err() != nil:
			return leveldb.ErrClosed
		case stop != nil:
			return session.GaveUp(stop, bestErr)
		}
	}
}
