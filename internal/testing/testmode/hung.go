package testmode

import (
	"context"
	"sync/atomic"
	"testing"
	"time"
)

// HungTimeout bounds operations that are normally quick. It is long enough for any machine load, so
// only a hung test reaches it.
const HungTimeout = 5 * time.Minute

// Context returns a context that expires after [HungTimeout], and is canceled in the test's cleanup.
//
// The test fails if an operation runs into that timeout, even if the test expects an error. A test
// that has finished using the context may outlive it, as many do on a fake clock.
func Context(t testing.TB) context.Context { return WithHungTimeout(context.Background(), t) }

// WithHungTimeout is like [Context], but the context is also canceled with parent. Deriving it from
// Context would not do: a derived context counts as in use until it is canceled.
func WithHungTimeout(parent context.Context, t testing.TB) context.Context {
	timeout, cancel := context.WithTimeout(parent, HungTimeout)
	ctx := &hungContext{Context: timeout}
	t.Cleanup(func() {
		cancel()
		if ctx.noticed.Load() {
			t.Errorf("an operation hung for %v; if it is meant to time out, give it a timeout of its own", HungTimeout)
		}
	})
	return ctx
}

// hungContext records whether its expiry has been noticed.
type hungContext struct {
	context.Context //nolint:containedctx // it is a context
	noticed         atomic.Bool
}

func (c *hungContext) Err() error {
	err := c.Context.Err()
	if err == context.DeadlineExceeded {
		c.noticed.Store(true)
	}
	return err
}

// Value hides the embedded context. Derived contexts would otherwise attach to it, and expire
// without calling Err.
func (c *hungContext) Value(any) any { return nil }

// AfterFunc saves each derived context a goroutine; see [context.AfterFunc].
func (c *hungContext) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.Context, f) }
