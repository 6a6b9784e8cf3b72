package rpc

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// A new connection allows only a few requests until replies arrive. So when a node fails under
// load, the next node does not get the whole load at once.
func TestWindowOfNewConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		answer := make(chan struct{})
		var asked atomic.Int64
		server := wire.NewConn(far, wire.Config{Handler: func(context.Context, byte, []byte) ([]byte, error) {
			asked.Add(1)
			<-answer
			return nil, nil
		}})
		defer server.Close()
		conn := NewConn(near, initialWindow, context.Cause)
		defer conn.Close()

		var wg sync.WaitGroup
		for range 2 * MaxRequests {
			wg.Go(func() { _, _ = conn.Call(t.Context(), methodAny, nil) })
		}
		synctest.Wait()
		if n := asked.Load(); n != initialWindow {
			t.Errorf("%d requests come at once, want %d", n, initialWindow)
		}

		answer <- struct{}{}
		synctest.Wait()
		if n := asked.Load(); n != initialWindow+2 {
			t.Errorf("%d requests have come after an answer, want %d", n, initialWindow+2)
		}

		synctest.Sleep(maxSlotWait) // no reply arrives
		if n := asked.Load(); n != MaxRequests+1 {
			t.Errorf("%d requests have come after a while, want %d", n, MaxRequests+1)
		}

		close(answer)
		wg.Wait()
	})
}
