package rpc

import (
	"context"
	"sync"
	"time"
)

// Stagger is the delay after which First also tries the next node. Healthy nodes reply sooner, even
// from another continent, and a user hardly notices the delay.
const Stagger = 150 * time.Millisecond

// First makes a hedged request. It calls ask for each node in order, until a call returns true. If
// a call takes longer than Stagger, First starts the next call concurrently, so an unresponsive
// node causes only a short delay. The first successful call cancels the context of the other calls.
// First returns when all calls have returned.
func First(ctx context.Context, nodes []string, ask func(ctx context.Context, i int, node string) bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var calls sync.WaitGroup
	defer calls.Wait()
	for i, node := range nodes {
		if i > 0 && ctx.Err() != nil {
			return // a call succeeded, or the caller canceled
		}
		done := make(chan struct{})
		calls.Go(func() {
			defer close(done)
			if ask(ctx, i, node) {
				cancel()
			}
		})
		stagger := time.NewTimer(Stagger)
		select {
		case <-done:
		case <-stagger.C:
		}
		stagger.Stop()
	}
}
