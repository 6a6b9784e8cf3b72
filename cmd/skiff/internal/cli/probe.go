package cli

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// RunProbed runs work whose duration grows with the data, so that no deadline fits. A client without
// a deadline retries without limit. So RunProbed calls probe about once a second, with the given
// timeout. If probe fails, RunProbed cancels work, and returns the probe's error.
func RunProbed(ctx context.Context, timeout time.Duration, work, probe func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		defer cancel()
		done <- work(ctx)
	}()
	for syncutil.Sleep(ctx, min(timeout, time.Second)) {
		probeCtx, cancelProbe := context.WithTimeout(ctx, timeout)
		err := probe(probeCtx)
		cancelProbe()
		if err != nil && ctx.Err() == nil {
			cancel()
			if <-done == nil {
				return nil
			}
			return err
		}
	}
	return <-done
}
