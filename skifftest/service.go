package skifftest

import (
	"context"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
)

// WithService runs the program that embeds each node. After each start of node i, also in
// [Cluster.Shake], it calls start in a new goroutine. The first calls begin before [New] returns.
//
// The context is canceled when the node goes down or stops itself, and start must then return, or
// the test fails. [Cluster.Stop] waits for that before it stops the node, like [skiff.Node.Run].
// [Cluster.Kill] waits afterwards, so the program can write nothing more through the node.
// [Cluster.Pause] does not pause the program.
func WithService(start func(ctx context.Context, i int, node *skiff.Node)) Option {
	return func(c *Cluster) { c.serviceFuncs = append(c.serviceFuncs, start) }
}

type serviceFunc func(ctx context.Context, i int, node *skiff.Node)

// services are the calls of the functions of WithService, for one run of a node.
type services struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when all calls have returned
}

// startServices starts the services of node i. It returns nil if there are none.
func (m *machines) startServices(i int, node *skiff.Node) *services {
	if len(m.serviceFuncs) == 0 {
		return nil
	}

	ctx, cancel := context.WithCancel(context.Background())
	var calls sync.WaitGroup
	for _, start := range m.serviceFuncs {
		calls.Go(func() { start(ctx, i, node) })
	}

	s := &services{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(s.done)
		select {
		case <-node.Done():
			cancel()
		case <-ctx.Done():
		}
		calls.Wait()
	}()
	return s
}

// stopServices cancels the services of node i, and waits until they have returned. s may be nil.
func (m *machines) stopServices(i int, s *services) {
	m.t.Helper()
	if s == nil {
		return
	}

	s.cancel()
	select {
	case <-s.done:
	case <-time.After(operationTimeout()):
		m.t.Errorf("a service of node %d has not returned %v after its context was canceled", i, operationTimeout())
	}
}
