package rpc

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// deadEnd is a transport whose dials block until their context is done.
type deadEnd struct {
	dials atomic.Int64
}

func (d *deadEnd) Dial(ctx context.Context, _ multiaddr.Multiaddr) (net.Conn, error) {
	d.dials.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func newDeadEnd() (*deadEnd, *Pool) {
	d := &deadEnd{}
	return d, New(Config{Address: addrA, Transport: d, Timeout: time.Second, Node: &someNode{}}).NewPool(0)
}

// Concurrent and closely following callers of a dead node share one dial and its error. If they
// dialed in sequence, the last caller would wait for hundreds of timeouts.
func TestDialsToUnreachableNodeDoNotQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, p := newDeadEnd()
		defer p.Close()
		for round := range 4 {
			if round%2 == 0 {
				time.Sleep(maxDialWait) // the backoff expires
			}

			var wg sync.WaitGroup
			for range 256 {
				wg.Go(func() {
					if _, err := p.Call(t.Context(), addrB, MethodPing, nil); !errors.Is(err, errs.ErrUnreachable) {
						t.Errorf("got %v, want ErrUnreachable", err)
					}
				})
			}
			wg.Wait()

			if dials := transport.dials.Load(); dials != int64(round/2+1) {
				t.Errorf("there were %d dials, want %d", dials, round/2+1)
			}
		}
	})
}

// A canceled dial fails only its own caller. It is no evidence that the node is down.
func TestCancelledDialFailsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, p := newDeadEnd()
		defer p.Close()
		hasty, cancel := context.WithCancelCause(t.Context())
		lost := errors.New("caller canceled")
		var wg sync.WaitGroup
		defer wg.Wait()

		wg.Go(func() {
			if _, err := p.Call(hasty, addrB, MethodPing, nil); !errors.Is(err, context.Canceled) {
				t.Errorf("the canceled caller got %v, want context.Canceled", err)
			}
		})
		synctest.Wait() // it dials

		for range 10 {
			wg.Go(func() {
				_, err := p.Call(t.Context(), addrB, MethodPing, nil)
				if !errors.Is(err, errs.ErrUnreachable) || !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("another one got %v, want that the dial timed out", err)
				}
			})
		}
		synctest.Wait() // they wait for its dial

		cancel(lost)
		wg.Wait()
		if dials := transport.dials.Load(); dials != 2 {
			t.Errorf("there were %d dials, want 2", dials)
		}
	})
}

// A caller can look up a node's entry just before Close, and lock it just after.
func TestCallersThatRaceWithCloseReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, p := newDeadEnd()
		if _, err := p.entryOf(addrB); err != nil {
			t.Fatal(err)
		}
		entries := p.nodes
		p.Close()
		p.closed, p.nodes = false, entries // what such a caller has seen
		p.HangUp(addrB)
		if _, err := p.Conn(t.Context(), addrB); !errors.Is(err, net.ErrClosed) || transport.dials.Load() != 0 {
			t.Errorf("got %v after %d dials, want net.ErrClosed without a dial", err, transport.dials.Load())
		}
	})
}
