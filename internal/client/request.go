package client

import (
	"cmp"
	"context"
	"errors"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc"
)

// Call sends an idempotent request to the node in use, and to the next one if that is lost.
func (c *Client) Call(ctx context.Context, method byte, payload []byte) (reply []byte, err error) {
	err = c.repeat(ctx, func(ctx context.Context, node string) (err error) {
		reply, err = c.askOne(ctx, node, method, payload)
		return err
	})
	return reply, err
}

// read is Call for reads, which other nodes may answer sooner: it switches to the next node if one
// gives up because it is behind the leader.
func (c *Client) read(ctx context.Context, method byte, payload []byte) (reply []byte, err error) {
	err = c.repeatRead(ctx, func(ctx context.Context, node string) (err error) {
		reply, err = c.askOne(ctx, node, method, payload)
		return protocol.TooSlow(ctx, err)
	})
	return reply, err
}

// Ask sends a request and decodes the reply, both in msgpack.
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

// Change changes the membership or the leader. After an attempt that may have had an effect it sets
// Again, so that a change which was already made is no error.
func (c *Client) Change(ctx context.Context, ch membership.Change) error {
	again := false
	return c.repeat(ctx, func(ctx context.Context, node string) error {
		ch.Again = again
		payload, err := ch.Encode()
		if err != nil {
			return err
		}
		_, err = c.askOne(ctx, node, protocol.MethodAdmin, payload)
		// A node that waits to be added to a cluster has changed nothing, and another one may.
		answer := protocol.DecodeError(err)
		waits := errors.Is(answer, errs.ErrNotMember) && errors.Is(answer, errs.ErrNoLeader)
		again = again || !waits && !errors.Is(err, errs.ErrUnreachable) && !errors.Is(err, errs.ErrPeerRefused)
		return err
	})
}

// askOne sends a request to one node, once.
func (c *Client) askOne(ctx context.Context, node string, method byte, payload []byte) ([]byte, error) {
	for again := false; ; again = true {
		conn, err := c.reach(ctx, node, c.patience())
		if err != nil {
			return nil, err
		}
		c.using(node)
		reply, closed, err := c.peers.CallOn(ctx, conn, node, method, protocol.WithDeadline(ctx, payload))
		if !closed || again {
			return reply, err
		}
	}
}

// repeat calls attempt with one node after the other, until it succeeds or returns an error that
// other nodes would return too. It needs no context that ends with the client: Close ends the
// connections, and so each attempt.
func (c *Client) repeat(ctx context.Context, attempt func(ctx context.Context, node string) error) error {
	if ctx.Err() != nil {
		return errs.ContextError(ctx)
	}
	var last error
	for try := 0; ; try++ {
		node := c.Node()
		err := attempt(ctx, node)
		switch {
		case err == nil:
			return nil
		case c.ctx.Err() != nil:
			return leveldb.ErrClosed
		case rpc.Answered(err) && !protocol.RetryElsewhere(err):
			return protocol.DecodeError(err)
		case session.Useless(err):
			return err
		case ctx.Err() != nil && !rpc.Answered(err):
			signal(c.stale) // check whether the node is alive
			if ctx.Err() == context.Canceled && errors.Is(err, errs.ContextError(ctx)) {
				err = nil // unlike a timeout, a cancellation says nothing about the node
			}
			return session.GaveUp(errs.ContextError(ctx), cmp.Or(last, err))
		}
		last = session.BetterError(last, &session.NodeError{Node: node, Err: protocol.NoAnswer(node, protocol.DecodeError(err))})
		c.lost(node)
		stop := c.retry.Pause(ctx, try, c.ctx.Done())
		switch {
		case c.ctx.Err() != nil:
			return leveldb.ErrClosed
		case stop != nil:
			return session.GaveUp(stop, last)
		}
	}
}
