package rpc

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// slowNode simulates a node that replies to pings after a delay, and never to other requests. It
// returns a client's connection to the node, and a ping counter.
func slowNode(t *testing.T, p *Pool, after time.Duration) (*Conn, *atomic.Int64) {
	near, far := net.Pipe()
	pings := &atomic.Int64{}
	node := wire.NewConn(far, wire.Config{Handler: func(ctx context.Context, method byte, _ []byte) ([]byte, error) {
		if method != MethodPing {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		pings.Add(1)
		time.Sleep(after)
		return nil, nil
	}})
	conn := NewConn(near, MaxRequests, context.Cause)
	p.wg.Go(func() { p.watch("it", conn) })
	t.Cleanup(func() {
		_ = conn.Close() // this and the next Close always return nil
		_ = node.Close()
		p.wg.Wait()
	})
	return conn, pings
}

func clientPool() *Pool {
	return &Pool{dialer: &dialer{timeout: 2 * time.Second}, kind: wire.KindClient, knowsOtherNode: func() bool { return true }}
}

// A request to a live node may take any time, and does not cause ever more pings.
func TestSlowNodeIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		conn, pings := slowNode(t, clientPool(), 500*time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := conn.Call(ctx, methodAny, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the request ended with %v, want DeadlineExceeded", err)
		}
		if n := pings.Load(); n > 32 {
			t.Errorf("%d pings in a minute, want at most 32", n)
		}
	})
}

// If all nodes are equally slow, the client stays with one node.
func TestClientKeepsSlowNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, given := clientPool(), 0
		for range 4 {
			conn, _ := slowNode(t, p, 1800*time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			if _, err := conn.Call(ctx, methodAny, nil); errors.Is(err, wire.ErrConnLost) {
				given++
			}
			cancel()
			if conn.Err() == nil {
				break
			}
		}
		if given != 1 {
			t.Errorf("%d nodes were given up, want 1", given)
		}
	})
}

// A busy connection needs no pings. With thousands of clients, pings would be most of a node's
// work.
func TestNoPingDuringTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		node := wire.NewConn(far, wire.Config{Handler: echo})
		defer node.Close()
		conn := NewConn(near, initialWindow, context.Cause)
		defer conn.Close()
		p := clientPool()
		quiet := p.newIdleDetector(conn)
		for range 100 {
			_, err := conn.Call(t.Context(), methodAny, nil)
			require.NoError(t, err)
			time.Sleep(p.dialer.timeout / checksPerTimeout)
			if !quiet.keepWaiting() || !quiet.pingedAt.IsZero() {
				t.Fatal("it has just answered")
			}
		}
	})
}
