package flowcontrol_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/rpc/flowcontrol"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const timeout, delay = 2 * time.Second, 50 * time.Millisecond

// connect returns both ends of a raw connection from host a to host b, with buffers as large as
// Linux's.
func connect(t *testing.T, n *memnet.Network) (a, b net.Conn) {
	t.Helper()
	address := multiaddr.StringCast("/ip4/10.0.0.2/tcp/9490")
	l, err := n.Host("b").Listen(t.Context(), address)
	require.NoError(t, err)
	if a, err = n.Host("a").Dial(t.Context(), address); err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	_ = l.Close()
	t.Cleanup(func() { _, _ = a.Close(), b.Close() })
	return a, b
}

func pair(t *testing.T, n *memnet.Network) (sender, receiver net.Conn) {
	a, b := connect(t, n)
	return flowcontrol.Sender(a, timeout, delay, nil), flowcontrol.Receiver(b)
}

// echo reads messages of a fixed size, and replies to each with its first bytes.
func echo(c net.Conn, message, answer int) {
	b := make([]byte, message)
	for {
		if _, err := io.ReadFull(c, b); err != nil {
			return
		}
		if _, err := c.Write(b[:answer]); err != nil {
			return
		}
	}
}

// Data arrives unchanged in both directions, also with several messages in flight.
func TestMessages(t *testing.T) {
	for _, link := range []memnet.Link{{}, {Delay: time.Millisecond, Bandwidth: 1 << 20}, {Delay: 50 * time.Millisecond, Drop: 0.01}} {
		for _, size := range []struct{ message, answer int }{{10, 10}, {1 << 20, 100}, {100_001, 70_000}} {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				n.SetLinks(link)
				s, r := pair(t, n)
				go echo(r, size.message, size.answer)

				const messages = 5
				sent := make([]byte, messages*size.message)
				for i := range sent {
					sent[i] = byte(rand.Uint32())
				}
				go func() {
					for i := range messages {
						if _, err := s.Write(sent[i*size.message:][:size.message]); err != nil {
							t.Error(err)
						}
					}
				}()

				for i := range messages {
					got := make([]byte, size.answer)
					if _, err := io.ReadFull(s, got); err != nil || !bytes.Equal(got, sent[i*size.message:][:size.answer]) {
						t.Errorf("%+v, %+v: answer %d: %v, want the message's first bytes and no error",
							link, size, i, err)
					}
				}
			})
		}
	}
}

// A message fails within the timeout when it stalls, but never merely because it is long.
func TestNoTimeoutDuringProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		n.SetBuffers(4 << 20)
		s, r := pair(t, n)
		n.SetLinks(memnet.Link{Bandwidth: 128 << 10})

		const size = 8 << 20 // takes a minute to send
		go echo(r, size, 1)
		if _, err := s.Write(make([]byte, size)); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}

		_ = s.SetDeadline(time.Now()) // a new message
		begun := time.Now()
		time.AfterFunc(time.Second, func() { n.Freeze("b") })
		_, err := s.Write(make([]byte, size))
		if took := time.Since(begun); !errors.Is(err, os.ErrDeadlineExceeded) || took > time.Second+timeout+time.Second {
			t.Errorf("got %v after %v, want a timeout after at most %v", err, took, time.Second+timeout+time.Second)
		}
	})
}

// After a long transfer, the sender still detects a dead link within the timeout.
func TestEndOfLongTransfer(t *testing.T) {
	testmode.OnlyDeep(t)
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		n.SetBuffers(4 << 20)
		s, r := pair(t, n)
		go func() { _, _ = io.Copy(io.Discard, r) }()
		if _, err := s.Write(make([]byte, 200<<20)); err != nil {
			t.Fatal(err)
		}
		n.Freeze("b")
		begun := time.Now()
		_, err := s.Write(make([]byte, 8<<20))
		if took := time.Since(begun); !errors.Is(err, os.ErrDeadlineExceeded) || took > timeout+time.Second {
			t.Errorf("got %v after %v, want a timeout after at most %v", err, took, timeout+time.Second)
		}
	})
}

// Another connection on the same link waits at most delay, not for a full socket buffer to drain.
// The link is still fully used.
func TestOtherConnectionsDoNotWait(t *testing.T) {
	links := []memnet.Link{
		{Delay: time.Millisecond, Bandwidth: 3 << 20},
		{Delay: 50 * time.Millisecond, Bandwidth: 8 << 20},
		{Delay: time.Millisecond, Bandwidth: 30 << 20},
	}
	if !testmode.Deep() {
		links = links[:1]
	}

	for _, link := range links {
		synctest.Test(t, func(t *testing.T) {
			n := memnet.New()
			n.SetBuffers(4 << 20)
			s, r := pair(t, n)
			a, b := connect(t, n)
			n.SetLinks(link)
			go echo(b, 1, 1)

			size := 10 * link.Bandwidth
			go echo(r, size, 1)
			begun := time.Now()
			done := make(chan struct{})
			go func() {
				defer close(done)
				if _, err := s.Write(make([]byte, size)); err != nil {
					t.Error(err)
				}
				_, _ = s.Read(make([]byte, 1))
			}()

			longest := time.Duration(0)
			for waiting := true; waiting; {
				asked := time.Now()
				if _, err := a.Write([]byte{1}); err != nil {
					t.Fatal(err)
				}
				if _, err := a.Read(make([]byte, 1)); err != nil {
					t.Fatal(err)
				}
				longest = max(longest, time.Since(asked))
				select {
				case <-done:
					waiting = false
				case <-time.After(10 * time.Millisecond):
				}
			}

			if allowed := 2*link.Delay + delay*3/2; longest > allowed {
				t.Errorf("%+v: others waited for %v, want at most %v", link, longest, allowed)
			}
			if took := time.Since(begun); took > 12*time.Second {
				t.Errorf("%+v: took %v, want at most 12s, of which the link takes 10s", link, took)
			}
		})
	}
}

// FuzzSender feeds arbitrary replies to a sender, which must not panic and must bound its buffer.
func FuzzSender(f *testing.F) {
	f.Add([]byte{0, 1, 'a', 0x80, 3, 0, 0, 0xff, 0xff, 0x7f})
	f.Fuzz(func(t *testing.T, said []byte) {
		near, far := net.Pipe()
		s := flowcontrol.Sender(near, time.Second, delay, nil)
		go func() {
			_, _ = far.Write(said)
			_ = far.Close()
		}()
		_, _ = io.Copy(io.Discard, s)
	})
}

// sink acknowledges all written data without copying it. When nothing is left to acknowledge, it
// replies, unless the read deadline has passed.
type sink struct {
	net.Conn
	unread   int // bytes
	deadline time.Time
}

func (s *sink) SetWriteDeadline(time.Time) error  { return nil }
func (s *sink) SetReadDeadline(t time.Time) error { s.deadline = t; return nil }
func (s *sink) Write(b []byte) (int, error)       { s.unread += len(b); return len(b), nil }

func (s *sink) Read(b []byte) (int, error) {
	const piece = 16 << 10
	if time.Now().After(s.deadline) {
		return 0, os.ErrDeadlineExceeded
	}
	if pieces := s.unread / piece; pieces > 0 {
		s.unread %= piece
		return copy(b, []byte{0x80, byte(pieces)}), nil
	}
	return copy(b, "\x00\x01!"), nil
}

// A snapshot is one message of any size. Its reply timeout neither overflows nor grows without
// bound.
func TestAnswerToHugeMessage(t *testing.T) {
	mebibyte := make([]byte, 1<<20)
	for _, gib := range []int{3, 10} {
		synctest.Test(t, func(t *testing.T) {
			far := new(sink)
			s := flowcontrol.Sender(far, timeout, delay, nil)
			for range gib << 10 {
				if _, err := s.Write(mebibyte); err != nil {
					t.Fatal(err)
				}
			}
			_, err := s.Read(make([]byte, 1))
			if wait := time.Until(far.deadline); err != nil || wait < timeout || wait > 5*time.Minute {
				t.Errorf("after %d GiB, the sender waits %v for the answer: %v; want %v to 5m and no error",
					gib, wait, err, timeout)
			}
		})
	}
}

// In a pipeline, the peer gets time to write each unanswered message, and no answered one.
func TestTimeoutCountsUnansweredMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		far := new(sink)
		s := flowcontrol.Sender(far, timeout, delay, nil)
		for _, size := range []int{8 << 20, 4 << 20, 1, 1} {
			_ = s.SetWriteDeadline(time.Now())
			if _, err := s.Write(make([]byte, size)); err != nil {
				t.Fatal(err)
			}
		}
		for i, want := range []time.Duration{timeout + 3*time.Second, timeout + time.Second, timeout, timeout} {
			_ = s.SetReadDeadline(time.Now())
			_, err := s.Read(make([]byte, 1))
			if got := time.Until(far.deadline).Round(time.Millisecond); err != nil || got != want {
				t.Errorf("reply %d: the timeout is %v, want %v; error: %v", i, got, want, err)
			}
		}
	})
}
