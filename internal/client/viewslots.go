package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
)

// viewSlots queues a client's transactions when they exceed the node's limit of open views.
// Snapshots and iterators take no slot, so the node can still refuse a transaction that holds a
// slot.
type viewSlots struct {
	free       *semaphore.Weighted
	lastClosed atomic.Pointer[time.Time] // when the client last closed a view of any kind
}

var errNoSlot = fmt.Errorf("waiting for one of this client's %d open snapshots, iterators and transactions to close",
	protocol.MaxViews)

// tooManyViewsError rewords a node's refusal of a view, which matches ErrViewLost although none is lost.
type tooManyViewsError struct{ refusal error }

func (e tooManyViewsError) Unwrap() error { return e.refusal }

func (tooManyViewsError) Error() string {
	return fmt.Sprintf("%v: a client may have %d snapshots and iterators open, including transactions; release one",
		errs.ErrRejected, protocol.MaxViews)
}

// AwaitView is like View, but waits if the client has too many open views. It waits as long as
// views keep closing. If no view closes for Config.WaitTimeout, it returns the node's refusal,
// because the views' owners may be waiting for this caller.
func (c *Client) AwaitView(ctx context.Context, consistency byte, first *protocol.FirstRead) (*View, error) {
	begun := time.Now()
	timeLeft := func() time.Duration {
		if closed := c.slots.lastClosed.Load(); closed != nil && closed.After(begun) {
			return c.config.WaitTimeout - time.Since(*closed)
		}
		return c.config.WaitTimeout - time.Since(begun)
	}

	gotSlot := c.slots.free.TryAcquire(1) || c.slots.acquire(ctx, timeLeft)
	// Try even without a slot, so that the caller gets either a view or the node's own refusal.
	v, err := c.openViewWithRetry(ctx, consistency, first, timeLeft)
	switch {
	case err == nil:
		v.holdsSlot = gotSlot
	case gotSlot:
		c.slots.free.Release(1)
	case ctx.Err() != nil:
		err = session.GaveUp(errs.ContextError(ctx), errNoSlot)
	}
	return v, err
}

// acquire takes a slot, the permit to open one view, in FIFO order. It returns false if ctx is
// done, or once timeLeft, which reports the rest of the caller's timeout, is no longer positive.
func (s *viewSlots) acquire(ctx context.Context, timeLeft func() time.Duration) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	taken := make(chan bool)
	go func() { taken <- s.free.Acquire(ctx, 1) == nil }()
	for wait := timeLeft(); wait > 0; wait = timeLeft() { // the time left grows when a view closes
		select {
		case ok := <-taken:
			return ok
		case <-time.After(wait):
		}
	}

	cancel()
	return <-taken // Acquire may have succeeded just before the cancellation
}

// openViewWithRetry opens a view. While the node refuses it because too many views are open, it
// retries until no time is left.
func (c *Client) openViewWithRetry(
	ctx context.Context, consistency byte, first *protocol.FirstRead, timeLeft func() time.Duration,
) (*View, error) {
	retry := session.RetryPolicy{Wait: c.config.RetryWait, Polling: true}
	for try := 0; ; try++ {
		v, err := c.View(ctx, consistency, first)
		_, tooManyViews := errors.AsType[tooManyViewsError](err)
		if !tooManyViews || timeLeft() <= 0 {
			return v, err
		}
		if stop := retry.Pause(ctx, try, c.ctx.Done()); stop != nil {
			return nil, session.GaveUp(stop, errNoSlot)
		}
	}
}

// noteClosed frees a view's slot, if it has one, and restarts the timeout of the callers that wait
// in AwaitView. It is called after the request to close the view, whether or not that succeeded.
func (s *viewSlots) noteClosed(v *View) {
	now := time.Now()
	s.lastClosed.Store(&now)
	if v.holdsSlot {
		s.free.Release(1)
	}
}
