package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/latency"
)

// measurement runs an operation repeatedly in several concurrent clients.
type measurement struct {
	operation func() error
	clients   int
	duration  time.Duration
	count     int64 // total number of operations; replaces duration if above 0

	mu        sync.Mutex
	latencies latency.Distribution
	err       error // first error of an operation, which stops the measurement
	took      time.Duration
}

// run runs all clients until the count or the duration is reached, an operation fails, or ctx is
// done. The results are in m.latencies, m.took and m.err.
func (m *measurement) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start := time.Now()
	var started atomic.Int64
	more := func() bool {
		switch {
		case ctx.Err() != nil:
			return false
		case m.count > 0:
			return started.Add(1) <= m.count
		}
		return time.Since(start) < m.duration
	}
	var clients sync.WaitGroup
	for range m.clients {
		clients.Go(func() {
			if err := m.runClient(more); err != nil {
				cancel()
			}
		})
	}
	clients.Wait()
	m.took = time.Since(start)
}

// runClient runs the operation until more returns false or the operation fails. It then merges its
// latencies and its error into m.
func (m *measurement) runClient(more func() bool) error {
	var latencies latency.Distribution
	var err error
	for err == nil && more() {
		begin := time.Now()
		if err = m.operation(); err == nil {
			latencies.Add(time.Since(begin))
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.latencies.Merge(&latencies)
	if m.err == nil {
		m.err = err
	}
	return err
}
