package testmode_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// recorder is a test that records an error instead of failing.
type recorder struct {
	*testing.T
	failed bool
}

func (r *recorder) Errorf(string, ...any) { r.failed = true }

func TestContextFailsHungTest(t *testing.T) {
	wait := func(ctx context.Context, timeout time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		<-ctx.Done()
	}
	for name, test := range map[string]struct {
		use   func(context.Context)
		fails bool
	}{
		"it waits for the context":       {func(ctx context.Context) { <-ctx.Done(); _ = ctx.Err() }, true},
		"it waits for a derived context": {func(ctx context.Context) { wait(ctx, time.Hour) }, true},
		"it has a timeout of its own":    {func(ctx context.Context) { wait(ctx, time.Second) }, false},
		"it outlives the context":        {func(ctx context.Context) { wait(ctx, time.Second); time.Sleep(time.Hour) }, false},
	} {
		r := &recorder{}
		synctest.Test(t, func(t *testing.T) {
			r.T = t
			test.use(testmode.Context(r))
		})
		if r.failed != test.fails {
			t.Errorf("%s: got failed = %t, want %t", name, r.failed, test.fails)
		}
	}
}
