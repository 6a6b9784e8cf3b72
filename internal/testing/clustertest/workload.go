package clustertest

import (
	"context"
	"sync"
	"testing"
	"time"
)

// During calls each workload in a loop on a goroutine of its own, while faults runs. Each call has a
// context with the given timeout. During returns when the last call has.
func During(t *testing.T, faults func(), timeout time.Duration, workloads ...func(context.Context)) {
	t.Helper()
	running, stop := context.WithCancel(t.Context())
	var loops sync.WaitGroup
	defer loops.Wait()
	defer stop()

	for _, workload := range workloads {
		loops.Go(func() {
			for running.Err() == nil {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				workload(ctx)
				cancel()
				time.Sleep(100 * time.Millisecond) // a fake clock advances only while all goroutines wait
			}
		})
	}
	faults()
}
