package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Write applies a write at most once, see [session.Writer.Write]. Low-priority and large writes
// have writers of their own, because the leader may hold them back.
func (c *Client) Write(ctx context.Context, w *session.Write) (session.Receipt, error) {
	if !c.cluster.hasMinLevel.Load() {
		if err := c.config.AwaitMinLevel(ctx); err != nil {
			return session.Receipt{}, w.NotSent(err)
		}
	}

	writer := c.writer
	switch {
	case w.Background:
		writer = c.backgroundWriter
	case w.IsLarge():
		writer = c.largeWriter
	}

	receipt, err := writer.Write(ctx, w)
	if denial, ok := errors.AsType[*session.Denial](err); ok && errors.Is(err, errs.ErrDenied) {
		err = cmp.Or(c.explainDenial(ctx, denial.Need), err)
	}
	return receipt, err
}

// explainTimeout bounds how long a denied write waits for its explanation.
const explainTimeout = time.Second

// explainDenial asks a node for an ErrDenied that names the role and the missing grant. It makes one
// attempt, and returns nil if that fails.
func (c *Client) explainDenial(ctx context.Context, need access.Need) error {
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()

	payload, err := protocol.Encode(need, nil)
	if err == nil {
		_, err = c.callNode(ctx, c.writeTarget(ctx), protocol.MethodExplain, payload)
	}
	if !rpc.Answered(err) {
		return nil
	}
	if err := protocol.DecodeError(err); errors.Is(err, errs.ErrDenied) {
		return err
	}
	return nil
}

// Resolve returns the result of an earlier write, see [session.Writer.Resolve].
func (c *Client) Resolve(ctx context.Context, token session.Token) (session.Receipt, error) {
	return c.writer.Resolve(ctx, token)
}

// writeTarget returns the leader if a connection to it is open, and otherwise the current node,
// which forwards writes. It never waits for a dial to the leader, whose address may be unreachable
// from the client.
func (c *Client) writeTarget(ctx context.Context) string {
	c.mu.Lock()
	target := c.nodes[0] // the current node
	leader := c.leader
	tooEarlyToDial := time.Now().Before(c.dialLeaderAt) // clients spread their dials to a new leader
	c.mu.Unlock()
	if leader != "" && leader != target && !c.pinned && !tooEarlyToDial {
		if _, err := c.connTo(ctx, leader, 0 /* wait */); err == nil {
			target = leader
		}
	}
	return target
}

// send makes one attempt to apply a command.
func (c *Client) send(ctx context.Context, cmd []byte) (command.Result, error) {
	target := c.writeTarget(ctx)
	sentAt := time.Now()
	reply, err := submit(session.IsCounted(ctx), func(method byte) ([]byte, error) {
		return c.callNode(ctx, target, method, cmd)
	})
	if err != nil {
		return command.Result{}, c.handleWriteFailure(ctx, target, sentAt, err)
	}

	leader, result, err := protocol.CutLeader(reply) // the reply starts with the leader's address
	if err != nil {
		return command.Result{}, fmt.Errorf("%s: %w", target, err)
	}
	c.mu.Lock()
	c.setLeader(leader)
	c.mu.Unlock()
	return command.DecodeResult(result)
}

// submit calls the method that applies a command. counted is the result of [session.IsCounted].
func submit(counted bool, call func(method byte) ([]byte, error)) ([]byte, error) {
	if counted {
		reply, err := call(protocol.MethodResubmit)
		if !protocol.IsUnknown(err, protocol.MethodResubmit) { // a node of 0.20.0 lacks it
			return reply, err
		}
	}
	return call(protocol.MethodSubmit)
}

// LeaderDialSpread is the period over which clients spread their dials to a new leader. Thousands
// of simultaneous dials would overload it. Until a client dials, the current node forwards its
// writes, so a client that writes only once never connects to the leader.
const LeaderDialSpread = 4 * time.Second

// setLeader records the leader's address from a reply, schedules the dial to it, and adds it to the
// known nodes. The caller holds mu.
func (c *Client) setLeader(leader string) {
	c.doubtedAt = time.Time{}
	if leader == c.leader {
		return
	}

	c.leader = leader
	c.dialLeaderAt = time.Now().Add(rand.N(LeaderDialSpread))
	if leader != "" && !c.pinned && !slices.Contains(c.nodes, leader) {
		c.nodes = append(slices.Clip(c.nodes), leader)
		syncutil.Signal(c.refresh) // other members may be new too
	}
}

// staysWithLeader reports whether the client keeps writing to a node, although the callers of a
// command have given up on it. An overloaded leader leaves many commands unanswered, and a detour
// through a follower would only add load. So the client asks the leader for the member list, and
// fails over only if a later command is given up too, without any reply in between.
func (c *Client) staysWithLeader(target string, sentAt time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if target != c.leader {
		return false
	}

	if c.doubtedAt.IsZero() {
		c.doubtedAt = time.Now()
		syncutil.Signal(c.refresh)
		return true
	}
	return sentAt.Before(c.doubtedAt)
}

// handleWriteFailure handles a failed write attempt. It fails over if another node may succeed, and
// returns the attempt's error.
func (c *Client) handleWriteFailure(ctx context.Context, target string, sentAt time.Time, err error) error {
	if ctx.Err() != nil && !rpc.Answered(err) && c.staysWithLeader(target, sentAt) {
		return &session.NodeError{Node: target, Err: protocol.SendError(err)}
	}

	c.mu.Lock()
	if c.leader == target {
		c.leader = "" // until a node reports it again
	}
	c.mu.Unlock()

	if rpc.Answered(err) && !protocol.RetryElsewhere(err) {
		return protocol.SendError(err) // every node would return this error
	}
	if session.IsPermanent(err) {
		return err
	}

	c.failOver(target)
	return &session.NodeError{Node: target, Err: protocol.SendError(err)}
}

// LockKey blocks until the caller holds the advisory retry lock for a key, and returns the lock's
// ID. Transactions that conflict on a key use the lock to retry one at a time, see package
// keyqueue.
func (c *Client) LockKey(ctx context.Context, key []byte) (uint64, error) {
	return c.lockCalls.Take(ctx, key, func() (uint64, error) {
		return protocol.DecodeLockID(c.callNode(ctx, c.Node(), protocol.MethodLockKey, key))
	})
}

// UnlockKey releases a retry lock. It ignores errors, because the lock also expires.
func (c *Client) UnlockKey(ctx context.Context, id uint64) {
	_, _ = c.callNode(ctx, c.Node(), protocol.MethodUnlockKey, protocol.EncodeLockID(id))
}

// The limits of a client's concurrent queries for commit levels. The reserve keeps the queries that
// wait for one slow member from delaying those with other goals.
//
// These 320 requests, 320 for retry locks and 256 for watches leave about 100 of rpc.MaxRequests to
// all others.
const maxCommitQueries, commitReserve, commitReservePerGoal = 256, 64, 16

// Reached asks whether a write has reached a commit level. The node waits up to r.Wait for that.
func (c *Client) Reached(ctx context.Context, r commitlevel.Request) (reply commitlevel.Reply, err error) {
	if !c.commitQueries.Do(ctx, fmt.Sprint(r.Goal), func() { err = c.Ask(ctx, protocol.MethodReached, r, &reply) }) {
		err = errs.ContextError(ctx)
	}
	return reply, err
}
