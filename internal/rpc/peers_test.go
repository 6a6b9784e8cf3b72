package rpc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// An unreachable node is dialed about once a second, with jitter, however many calls are made. All
// callers get the dial error, which means that nothing was sent.
func TestDialsBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newTestPeer(t, memnet.New(), addrA, 0, nil)
		for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(time.Millisecond) {
			if _, err := a.pool.Call(t.Context(), addrB, MethodPing, nil); !errors.Is(err, errs.ErrUnreachable) {
				t.Fatalf("%v, want ErrUnreachable", err)
			}
		}

		dials := a.seen.Dials(addrB)
		waits := map[time.Duration]bool{}
		for i := 1; i < len(dials); i++ {
			wait := dials[i].Sub(dials[i-1])
			waits[wait] = true
			if wait > maxDialWait+2*time.Millisecond || i > 10 && wait < maxDialWait/2 {
				t.Errorf("between dials %d and %d there were %v, want at most about %v, and at least half of that after dial 11",
					i, i+1, wait, maxDialWait)
			}
		}
		if len(waits) < len(dials)/2 {
			t.Errorf("%d dials, with only %d different waits between them, want at least %d",
				len(dials), len(waits), len(dials)/2)
		}
	})
}

// An inbound connection from a recovered node clears the dial backoff for that node.
func TestIncomingConnectionClearsBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New()
		a := newTestPeer(t, net, addrA, 0, echo)
		fail := func() {
			if _, err := a.pool.Call(t.Context(), addrB, MethodPing, nil); !errors.Is(err, errs.ErrUnreachable) {
				t.Fatalf("%v, want ErrUnreachable", err)
			}
		}

		for range 20 {
			fail()
			time.Sleep(maxDialWait)
		}
		fail() // starts a backoff of at least half a second

		b := newTestPeer(t, net, addrB, 0, echo)
		fail()

		_, err := b.pool.Call(t.Context(), addrA, MethodPing, nil)
		require.NoError(t, err)
		synctest.Wait()
		_, err = a.pool.Call(t.Context(), addrB, MethodPing, nil)
		require.NoError(t, err)
	})
}

// Each peer is reported as connected once and as disconnected once, regardless of the number of
// connections, their direction, and why they are closed.
func TestConnectedAndDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idle = 10 * time.Second
		net := memnet.New()
		a := newTestPeer(t, net, addrA, idle, echo)
		b := newTestPeer(t, net, addrB, idle, echo)

		want := func(events ...Event) {
			t.Helper()
			synctest.Wait()
			told := a.reported(Connected, Disconnected, Reconnecting, Failed)
			if !slices.Equal(told, events) {
				t.Errorf("told of %v, want %v", told, events)
			}
		}
		call := func(from, to *testPeer) {
			t.Helper()
			_, err := from.pool.Call(t.Context(), to.Address(), MethodPing, nil)
			require.NoError(t, err)
		}

		for range 2 {
			call(a, b)
			want(Event{Kind: Connected, Peer: addrB})

			time.Sleep(idle / 2)
			call(b, a)
			want()
			if !a.Connected(addrB) || a.Connections() != 2 {
				t.Errorf("connected: %t, with %d connections; want true and 2, one per direction",
					a.Connected(addrB), a.Connections())
			}

			time.Sleep(idle * 3 / 4) // the first connection is closed
			want()
			if !a.Connected(addrB) || a.Connections() != 1 {
				t.Errorf("connected: %t, with %d connections; want true and 1", a.Connected(addrB), a.Connections())
			}

			time.Sleep(idle)
			want(Event{Kind: Disconnected, Peer: addrB})
			if a.Connected(addrB) || a.Connections() != 0 {
				t.Errorf("connected: %t, with %d connections; want false and 0", a.Connected(addrB), a.Connections())
			}
		}

		// Connections from clients, and from nodes without an address, are not reported.
		stranger := &dialer{
			transport: net.Host("client"),
			timeout:   time.Second,
			self:      func() HandshakeID { return HandshakeID{} },
			cause:     context.Cause,
			peers:     newPeerTable(func(Event) {}),
		}
		for _, kind := range []wire.Kind{wire.KindClient, wire.KindRPC} {
			c, err := stranger.dial(t.Context(), addrA, kind)
			require.NoError(t, err)
			require.NoError(t, c.Close())
		}
		want()
	})
}

// A connection is not idle while a request is in flight on it, however long that takes.
func TestConnectionWithLongRequestIsNotIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idle = 10 * time.Second
		net := memnet.New()
		a := newTestPeer(t, net, addrA, idle, nil)
		newTestPeer(t, net, addrB, idle, func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
			if method != MethodPing {
				time.Sleep(5 * idle)
			}
			return payload, nil
		})
		err := a.call(t.Context(), addrB, nil)
		require.NoError(t, err)
		if n := len(a.seen.Dials(addrB)); n != 1 {
			t.Errorf("%d dials, want 1", n)
		}
	})
}

// A call that races with the idle timeout is still served, exactly once.
func TestIdleTimeoutLosesNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idle = 10 * time.Second
		net := memnet.New()
		a := newTestPeer(t, net, addrA, idle, nil)
		var served sync.Map
		newTestPeer(t, net, addrB, idle, func(_ context.Context, method byte, payload []byte) ([]byte, error) {
			if method == methodAny {
				if _, twice := served.LoadOrStore(string(payload), true); twice {
					t.Errorf("%q came twice", payload)
				}
			}
			return payload, nil
		})

		const rounds = 200
		for round := range rounds {
			var wg sync.WaitGroup
			for i := range 4 {
				wg.Go(func() {
					if err := a.call(t.Context(), addrB, []byte{byte(round), byte(i)}); err != nil {
						t.Errorf("round %d: %v", round, err)
					}
				})
			}
			wg.Wait()
			time.Sleep(idle)
		}

		if n := len(a.seen.Dials(addrB)); n < rounds/10 {
			t.Errorf("%d dials, want at least %d: the connection was hardly ever closed", n, rounds/10)
		}
		for _, e := range a.reported(Reconnecting, Failed) {
			t.Errorf("told of %#v, want no reconnection or failure", e)
		}
	})
}

// A connection that is about to be closed as idle accepts no requests, because they would be sent
// and then lost.
func TestRetiredConnectionAcceptsNoRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New()
		a := newTestPeer(t, net, addrA, 0, nil)
		newTestPeer(t, net, addrB, 0, echo)
		conn, err := a.pool.Conn(t.Context(), addrB)
		require.NoError(t, err)
		if _, retired := conn.retire(0); !retired {
			t.Fatal("it is in use")
		}
		if _, err := conn.Call(t.Context(), methodAny, nil); !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("%v, want ErrNotSent", err)
		}
		err = a.call(t.Context(), addrB, nil)
		require.NoError(t, err)
	})
}

// A request that was definitely not sent when its connection failed is retried on a new connection.
func TestUnsentRequestIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New()
		a := newTestPeer(t, net, addrA, 0, nil)
		newTestPeer(t, net, addrB, 0, echo)
		err := a.call(t.Context(), addrB, nil)
		require.NoError(t, err)
		net.Cut(addrA, addrB)
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, lost := range []bool{true, false} {
			wg.Go(func() {
				err := a.call(t.Context(), addrB, nil)
				if errors.Is(err, wire.ErrConnLost) != lost || !lost && err != nil {
					t.Errorf("got %v; want ErrConnLost: %t, or else no error", err, lost)
				}
			})
			synctest.Wait() // the first is being written, the second waits behind it
		}
		net.Heal() // which resets the connection
	})
}

// A node that has left is never dialed again, so no later dial would replace its connection.
func TestPoolDropsClosedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New()
		a, b := newTestPeer(t, net, addrA, 0, nil), newTestPeer(t, net, addrB, 0, nil)
		_, err := a.pool.Conn(t.Context(), addrB)
		require.NoError(t, err)
		require.NoError(t, b.Close())
		synctest.Wait()
		if a.pool.nodes[addrB].conn != nil {
			t.Error("the pool still has the closed connection, want it dropped")
		}
	})
}
