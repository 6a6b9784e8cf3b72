package table

import (
	"container/list"
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/session"
)

const (
	// slowFuncTimeout is how long one caller's function may delay the others in its group. After
	// that, the call continues in a transaction of its own.
	slowFuncTimeout = 100 * time.Millisecond
	// maxGroupTime and maxGroupSize bound one attempt. Without them, a long queue of functions that
	// are just fast enough could commit nothing before its callers' deadlines.
	maxGroupTime = 250 * time.Millisecond
	maxGroupSize = 1024
)

// group is a set of concurrent Update calls for one key, its members, that share one transaction
// (group commit). It has at least one member until the transaction has finished, and that member
// waits for the result.
type group struct {
	*updater
	key   []byte
	queue *list.List
	ctx   *groupContext
	size  int // the members are the first calls in the queue; guarded by updater.mu

	commit session.Shared // orders the commit before the next write of each member that leaves

	sealed bool // it admits no more calls; only for the group's goroutine
}

// errStaleRead means that no function has succeeded, and that a member has joined after the
// snapshot was opened. Without a write, no commit validates the read. So that member's function may
// have failed on a value that was overwritten before its call started, which would not be
// linearizable.
var errStaleRead = errors.New("the snapshot is older than a call")

// groupContext is the context of a group's transaction. It belongs to no single caller. When the
// last member gives up, it is canceled with the error of that member's context, so that an expired
// deadline is not reported as a cancellation.
type groupContext struct {
	context.Context
	cancel context.CancelCauseFunc
	err    error // set once, before cancel

	// firstDeadline is the earliest of the members' deadlines, or zero; only for the group's goroutine.
	firstDeadline time.Time
}

// Err returns the error that group.cancel has chosen, such as context.DeadlineExceeded. The
// embedded context would always report context.Canceled.
func (c *groupContext) Err() error {
	if c.Context.Err() == nil {
		return nil
	}
	return c.err
}

// callerDeadline returns the deadline of ctx. A group's transaction has none, but its members have.
func callerDeadline(ctx context.Context) (deadline time.Time, ok bool) {
	if group, isGroup := ctx.(*groupContext); isGroup {
		return group.firstDeadline, !group.firstDeadline.IsZero()
	}
	return ctx.Deadline()
}

// cancel cancels the transaction with the error of ctx, if that has one. updater.mu must be held.
func (g *group) cancel(ctx context.Context) {
	if g.ctx.err != nil {
		return
	}

	g.ctx.err = ctx.Err()
	if g.ctx.err == nil {
		g.ctx.err = context.Canceled
	}
	g.ctx.cancel(context.Cause(ctx))
}

// startGroup starts a transaction for the calls in a queue, which is not empty. u.mu must be held.
func (u *updater) startGroup(key []byte, queue *list.List) {
	g := &group{updater: u, key: key, queue: queue, ctx: new(groupContext)}
	g.ctx.Context, g.ctx.cancel = context.WithCancelCause(g.commit.Context(context.Background()))
	g.admit()
	go g.run()
}

// run is the group's goroutine: it runs the transaction, and delivers the result. After
// errStaleRead, or if a member's leaving has prevented the commit, it runs the transaction again. It
// then admits no more calls, so each further run has fewer members, and none starves.
func (g *group) run() {
	err := g.db.Update(g.ctx, g.attempt)
	for err == errStaleRead || errors.Is(err, session.ErrCallerLeft) {
		g.sealed = true
		err = g.db.Update(g.ctx, g.attempt)
	}
	g.finish(err)
}

// admit adds queued Update calls to the group. It returns all members, or none after cancellation.
// grown reports whether there are more members than before. admit forgets the members' replies to
// an earlier attempt, which was not applied. updater.mu must be held.
func (g *group) admit() (members []*call, grown bool) {
	if g.ctx.Err() != nil {
		return nil, false
	}

	g.commit.Reset()
	limit := maxGroupSize
	if g.sealed {
		limit = g.size
	}

	for e := g.queue.Front(); e != nil && len(members) < limit; e = e.Next() {
		c := e.Value.(*call)
		c.group = g
		c.state = pending
		members = append(members, c)
	}

	g.ctx.firstDeadline = firstDeadline(members)
	grown = len(members) > g.size
	g.size = len(members)
	return members, grown
}

// firstDeadline returns the earliest deadline of calls, or zero if none has one.
func firstDeadline(calls []*call) (first time.Time) {
	for _, c := range calls {
		if deadline, ok := c.ctx.Deadline(); ok && (first.IsZero() || deadline.Before(first)) {
			first = deadline
		}
	}
	return first
}

// attempt is the body of the group's transaction. It reads the row, passes the value through the
// members' functions in order, and writes the last result.
func (g *group) attempt(tx *skiff.Tx) error {
	stored, err := readRow(tx, g.key)
	if err != nil {
		return err
	}

	g.mu.Lock()
	members, grown := g.admit() // after the read, so that calls which arrived during it are included
	g.mu.Unlock()

	check := func(next rowState) (rowState, error) { return next.checked(tx, g.key, stored) }
	value, changed := stored, false
	start := time.Now()
	for i, c := range members {
		if time.Since(start) >= maxGroupTime && g.postpone(members[i:]) {
			break
		}
		if next, ok := g.runMember(c, value, check); ok {
			value = next
			changed = true
		}
	}

	switch {
	case g.ctx.Err() != nil:
		return updateError(skiff.ErrNotApplied, contextCause(g.ctx))
	case changed:
		return g.writeRow(tx, g.key, value)
	case grown: // no commit will validate the read, which is older than the newest members
		return errStaleRead
	}
	return nil
}

// runMember sends value to a member, whose own goroutine runs its function, and waits for the
// result. ok is false if the function or the check of its result has failed, if the function has timed
// out, or if the member has left.
func (g *group) runMember(c *call, value rowState, check func(rowState) (rowState, error)) (next rowState, ok bool) {
	timeout := time.NewTimer(slowFuncTimeout)
	defer timeout.Stop()
	c.input <- value

	var r reply
	var refusal error
	state := slow // unless the function replies in time
	select {
	case r = <-c.output:
		state = staged // its result becomes part of the transaction
		if r.err == nil {
			r.output, refusal = check(r.output)
		}
		if r.err != nil || refusal != nil {
			state = failed
		}
	case <-timeout.C: // state stays slow
	case <-c.done:
		return rowState{}, false
	case <-g.ctx.Done():
		return rowState{}, false
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if c.element == nil { // the caller has left, and was told that its update is not applied
		return rowState{}, false
	}
	c.state = state
	c.refusal = refusal

	// A slow call leaves the group, and continues in updateAlone. The last member must wait for the
	// transaction instead (see updater.leaveGroup), so the transaction is canceled.
	if state == slow && g.size == 1 {
		g.cancel(context.Background())
	} else if state == slow {
		c.finish(nil)
	}
	return r.output, state == staged
}

// postpone moves the members in rest to the next group, and returns true. If this group would
// become empty, it changes nothing and returns false.
func (g *group) postpone(rest []*call) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	remaining := g.size
	for _, c := range rest {
		if c.element != nil { // a call that has left is no longer counted in g.size
			remaining--
		}
	}
	if remaining == 0 {
		return false
	}

	for _, c := range rest {
		c.group = nil
	}
	g.size = remaining
	return true
}

// finish gives the members the result of the transaction, and starts the next group.
func (g *group) finish(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cancel(context.Background())
	for g.size > 0 { // call.finish decrements it
		g.queue.Front().Value.(*call).finish(err)
	}

	if g.queue.Len() > 0 {
		g.startGroup(g.key, g.queue)
	} else {
		delete(g.queues, string(g.key))
	}
}
