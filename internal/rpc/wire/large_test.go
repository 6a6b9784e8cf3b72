package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// link forwards bytes between two connections, at a limited speed in each direction.
func link(t *testing.T, a, b net.Conn, bytesPerSecond int) {
	const piece = 1 << 10
	pass := func(to, from net.Conn) {
		buf := make([]byte, piece)
		for {
			n, err := from.Read(buf)
			if err != nil {
				_ = to.Close()
				return
			}
			time.Sleep(time.Duration(n) * time.Second / time.Duration(bytesPerSecond))
			if _, err := to.Write(buf[:n]); err != nil {
				_ = from.Close()
				return
			}
		}
	}
	var wg sync.WaitGroup
	wg.Go(func() { pass(a, b) })
	wg.Go(func() { pass(b, a) })
	t.Cleanup(wg.Wait) // when both ends have been closed
}

// slowPair returns two Conns with a slow link between them.
func slowPair(t *testing.T, a, b Config, bytesPerSecond int) (*Conn, *Conn) {
	x, near := net.Pipe()
	y, far := net.Pipe()
	link(t, near, far, bytesPerSecond)
	return newConn(t, x, a), newConn(t, y, b)
}

// Large requests and replies take as long as they need, and small ones overtake them.
func TestSmallRequestsPassLargeOnes(t *testing.T) {
	for _, name := range []string{"request", "reply"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				large := make([]byte, 4<<20)
				c, peer := slowPair(t, Config{}, Config{Handler: func(_ context.Context, method byte, payload []byte) ([]byte, error) {
					if method == 1 && len(payload) == 0 {
						return large, nil
					}
					return payload[:min(len(payload), 1)], nil
				}}, 100e3)

				done := make(chan error, 1)
				go func() {
					var payload []byte
					if name == "request" {
						payload = large
					}
					_, err := c.Call(t.Context(), 1, payload)
					done <- err
				}()

				for small := 0; ; small++ {
					begun := time.Now()
					if _, err := c.Call(t.Context(), 2, nil); err != nil {
						t.Fatal(err)
					}
					if took, most := time.Since(begun), time.Duration(maxQueued+2*maxFrame)*time.Second/100e3; took > most {
						t.Errorf("a small call took %v, want %v at most", took, most)
					}
					select {
					case err := <-done:
						if err != nil || peer.Err() != nil {
							t.Errorf("the large call: %v, the peer: %v; want no errors", err, peer.Err())
						}
						if small < 5 {
							t.Errorf("%d small calls passed the large one, want at least 5", small)
						}
						return
					default:
					}
				}
			})
		})
	}
}

// While a large request is arriving, its receiver regularly sends alive.
func TestReceiverReportsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, peer := connAndPeer(t, Config{Handler: echo})
		peer.send(frame{typ: frameAsk, id: 1, payload: encodeSize(make([]byte, 1<<20))})
		if f := peer.receive(); f.typ != frameGo || f.id != 1 {
			t.Fatalf("got %+v, want permission", f)
		}

		part := appendFrame(nil, frame{typ: frameRequestPart, id: 1, payload: make([]byte, maxPayload)})
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			for b := range slices.Chunk(part, 10e3) { // simulates a link on which one part takes seconds
				_, _ = peer.nc.Write(b)
				time.Sleep(time.Second)
			}
		})

		for range 5 {
			if f := peer.receive(); f.typ != frameAlive {
				t.Fatalf("got %+v, want a sign of life", f)
			}
		}
	})
}

// An incomplete request times out, whichever part is missing.
func TestUnfinishedRequestTimesOut(t *testing.T) {
	half := appendFrame(nil, frame{typ: frameRequest, id: 1, payload: make([]byte, 1000)})[:500]
	for name, send := range map[string]func(*rawPeer){
		"frame": func(p *rawPeer) { _, _ = p.nc.Write(half) },
		"nothing after permission": func(p *rawPeer) {
			p.send(frame{typ: frameAsk, id: 1, payload: encodeSize(make([]byte, 1<<20))})
		},
		"more than are served": func(p *rawPeer) {
			for id := range uint64(4) {
				p.send(frame{typ: frameAsk, id: id, payload: encodeSize(make([]byte, 1<<20))})
			}
		},
		"some parts, and pings": func(p *rawPeer) {
			p.send(frame{typ: frameAsk, id: 1, payload: encodeSize(make([]byte, 1<<20))})
			p.send(frame{typ: frameRequestPart, id: 1, payload: make([]byte, 1000)})
			for id := uint64(2); p.nc.SetWriteDeadline(time.Now().Add(time.Second)) == nil; id++ {
				if _, err := p.nc.Write(appendFrame(nil, frame{typ: frameRequest, id: id})); err != nil {
					return
				}
				time.Sleep(time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				memory := new(counted)
				c, peer := connAndPeer(t, Config{Handler: echo, Budget: memory, MaxServing: 3})
				var wg sync.WaitGroup
				defer wg.Wait()
				wg.Go(func() { _, _ = io.Copy(io.Discard, peer.nc) })

				begun := time.Now()
				wg.Go(func() { send(peer) })
				<-c.Done()
				if err, took := c.Err(), time.Since(begun); !errors.Is(err, os.ErrDeadlineExceeded) || took > 2*defaultTimeout {
					t.Errorf("after %v: %v, want %v", took, err, os.ErrDeadlineExceeded)
				}

				_ = c.Close()
				if n := memory.Load(); n != 0 {
					t.Errorf("%d bytes are held, want 0", n)
				}
			})
		})
	}
}

// counted is a Budget without a limit that counts the bytes that are held.
type counted struct{ atomic.Int64 }

func (c *counted) Acquire(_ context.Context, n int) error { c.Add(int64(n)); return nil }
func (c *counted) TryAcquire(n int) bool                  { c.Add(int64(n)); return true }
func (c *counted) Release(n int)                          { c.Add(int64(-n)) }

// full is a Budget with no memory for large requests.
type full struct{ counted }

func (f *full) Acquire(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() }

// A large request is not sent until the budget has memory for it. It does not block other requests,
// and has definitely not been served if its sender cancels.
func TestLargeRequestWaitsForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := new(full)
		c, peer := connPair(t, Config{}, Config{Handler: echo, Budget: memory})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		done := make(chan error, 1)
		go func() {
			_, err := c.Call(ctx, 1, make([]byte, 1<<20))
			done <- err
		}()
		synctest.Wait()

		if _, err := c.Call(ctx, 1, []byte("small")); err != nil {
			t.Error(err)
		}
		if n := peer.Received(); n > 100 {
			t.Errorf("received %d bytes of a request that has no memory yet, want at most 100", n)
		}

		if err := <-done; !errors.Is(err, ErrNotSent) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Call: %v, want %v and %v", err, ErrNotSent, context.DeadlineExceeded)
		}
		synctest.Wait()
		if n := len(peer.serving) + len(peer.slots); n != 0 {
			t.Errorf("the canceled request still has %d handlers and slots, want 0", n)
		}
	})
}

// A small request also waits for memory, and the receiver sends alive frames during the wait.
func TestSmallRequestWaitsForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := connPair(t, Config{}, Config{Handler: echo, Budget: new(noRoom)})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := c.Call(ctx, 1, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Call: %v, want %v", err, context.DeadlineExceeded)
		}
		if n := c.Received(); n < 40*(lengthSize+headerSize) {
			t.Errorf("%d bytes came in 10 s, want at least %d, which are 40 alive frames",
				n, 40*(lengthSize+headerSize))
		}
	})
}

type noRoom struct{ full }

func (*noRoom) TryAcquire(int) bool { return false }

// If the caller cancels, the rest of a large reply is not sent.
func TestCancelStopsLargeReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := make(chan int, 1)
		c, _ := slowPair(t, Config{}, Config{
			Sent: func(_ byte, reply []byte) { sent <- len(reply) },
			Handler: func(context.Context, byte, []byte) ([]byte, error) {
				return make([]byte, 32<<20), nil
			},
		}, 100e3)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := c.Call(ctx, 1, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Call: %v, want %v", err, context.DeadlineExceeded)
		}
		if n := len(c.replies); n != 0 {
			t.Errorf("%d parts of replies are held, want 0", n)
		}
		<-sent
		time.Sleep(10 * time.Second)
		if n := c.Received(); n > 3e6 {
			t.Errorf("%d bytes came, want at most 3 MB: the reply went on after the call", n)
		}
	})
}

// Memory is allocated for bytes that have arrived, not for the announced size.
func TestAnnouncedSizeAllocatesNothing(t *testing.T) {
	b := &body{size: 1 << 30}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	b.next(100)
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > 1<<20 {
		t.Errorf("%d bytes allocated for a message of which 100 bytes came, want at most 1 MiB", got)
	}
}

// Growing allocates less than half of a payload in addition, also just above a power of four.
func TestBodyGrowsToItsSize(t *testing.T) {
	b := &body{size: 1<<20 + 100}
	allocated := 0
	for len(b.bytes) < b.size {
		before := cap(b.bytes)
		b.next(min(maxPayload, b.size-len(b.bytes)))
		if cap(b.bytes) != before {
			allocated += cap(b.bytes)
		}
	}
	if allocated > b.size*3/2 {
		t.Errorf("%d bytes allocated for a payload of %d, want at most %d", allocated, b.size, b.size*3/2)
	}
}

// A connection that receives nothing fails after IdleTimeout.
func TestIdleTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, peer := connAndPeer(t, Config{Handler: echo, IdleTimeout: time.Minute})
		for id := range uint64(10) {
			time.Sleep(40 * time.Second)
			peer.send(frame{typ: frameRequest, id: id})
			peer.receive()
		}
		begun := time.Now()
		<-c.Done()
		if took := time.Since(begun); took < 45*time.Second || took > time.Minute {
			t.Errorf("it ended after %v, want 45s to 1m", took)
		}
	})
}

func BenchmarkLargeCall(b *testing.B) {
	x, y := tcpPair(b)
	c := newConn(b, x, Config{})
	newConn(b, y, Config{Handler: echo})
	payload := make([]byte, 8<<20)
	b.SetBytes(int64(2 * len(payload)))
	for b.Loop() {
		if _, err := c.Call(context.Background(), 1, payload); err != nil {
			b.Fatal(err)
		}
	}
}

// A request that violates the protocol does not leak memory from a shared budget.
func TestRefusedRequestReleasesMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := new(counted)
		c, peer := connAndPeer(t, Config{Budget: memory, Handler: func(ctx context.Context, _ byte, _ []byte) ([]byte, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		peer.send(frame{typ: frameRequest, id: 1, payload: make([]byte, 1000)})
		peer.send(frame{typ: frameRequest, id: 1, payload: make([]byte, 1000)}) // a duplicate ID
		<-c.Done()
		_ = c.Close()
		if n := memory.Load(); n != 0 {
			t.Errorf("%d bytes are held after the end, want 0", n)
		}
	})
}

// busy is a Budget that grants memory for small requests only after a delay.
type busy struct {
	counted
	wait time.Duration
}

func (*busy) TryAcquire(n int) bool { return n > maxPayload }

func (b *busy) Acquire(ctx context.Context, n int) error {
	if n <= maxPayload {
		time.Sleep(b.wait)
	}
	return b.counted.Acquire(ctx, n)
}

// A large request does not time out because the receiver is too busy to read earlier frames, or
// because the sender has many other frames to send.
func TestLargeRequestsBehindOthers(t *testing.T) {
	for name, test := range map[string]struct {
		budget    Budget
		before    int
		bandwidth int
	}{
		"no memory for a small request": {&busy{wait: 3 * defaultTimeout}, 1, 1e6},
		"many on a slow link":           {unlimitedBudget{}, 100, 100e3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, _ := slowPair(t, Config{}, Config{
					Handler: func(context.Context, byte, []byte) ([]byte, error) { return nil, nil },
					Budget:  test.budget,
				}, test.bandwidth)
				var wg sync.WaitGroup
				defer wg.Wait()
				call := func(size int) {
					wg.Go(func() {
						if _, err := c.Call(t.Context(), 1, make([]byte, size)); err != nil {
							t.Errorf("%d bytes: %v", size, err)
						}
					})
				}

				call(1 << 20)
				time.Sleep(time.Millisecond) // let the large request send its ask frame first
				for range test.before {
					call(maxPayload)
				}
			})
		})
	}
}

// A peer that announces many large requests and reads nothing does not make the send queue grow
// without limit.
func TestUnreadPermissions(t *testing.T) {
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		c, peer := connAndPeer(t, Config{Handler: echo})
		size := encodeSize(make([]byte, maxPayload+1))
		for id := range uint64(30_000) {
			peer.send(frame{typ: frameAsk, id: id, payload: size})
			peer.send(frame{typ: frameCancel, id: id})
		}
		synctest.Wait()
		c.queue.mu.Lock()
		defer c.queue.mu.Unlock()
		if n := c.queue.end - c.queue.written; n > maxQueued {
			t.Errorf("%d bytes wait to be read, want at most %d", n, maxQueued)
		}
	})
}
