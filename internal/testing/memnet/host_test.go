package memnet_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Dial depends on the state of the hosts and links.
func TestDial(t *testing.T) {
	waits := context.DeadlineExceeded
	for _, test := range []struct {
		name  string
		state func(n *memnet.Network, l net.Listener)
		want  error
	}{
		{"all is well", func(*memnet.Network, net.Listener) {}, nil},
		{"b does not listen any more", func(_ *memnet.Network, l net.Listener) { l.Close() }, syscall.ECONNREFUSED},
		{"b is down", func(n *memnet.Network, _ net.Listener) { n.Down("b") }, syscall.ECONNREFUSED},
		{"b is up again and does not listen", func(n *memnet.Network, _ net.Listener) { n.Down("b"); n.Up("b") }, syscall.ECONNREFUSED},
		{"b stands still, but not its kernel", func(n *memnet.Network, _ net.Listener) { n.Freeze("b") }, nil},
		{"a is down", func(n *memnet.Network, _ net.Listener) { n.Down("a") }, syscall.ENETDOWN},
		{"a is up again", func(n *memnet.Network, _ net.Listener) { n.Down("a"); n.Up("a") }, nil},
		{"a stands still", func(n *memnet.Network, _ net.Listener) { n.Freeze("a") }, waits},
		{"a stands still no longer", func(n *memnet.Network, _ net.Listener) { n.Freeze("a"); n.Thaw("a") }, nil},
		{"no way there", func(n *memnet.Network, _ net.Listener) { n.Cut("a", "b") }, waits},
		{"no way back", func(n *memnet.Network, _ net.Listener) { n.Cut("b", "a") }, waits},
		{"healed", func(n *memnet.Network, _ net.Listener) { n.Cut("b", "a"); n.Heal() }, nil},
		{"in different groups", func(n *memnet.Network, _ net.Listener) {
			n.Partition([]string{"a", "b", "c"}, []string{"a"}, []string{"b", "c"})
		}, waits},
		{"in no group", func(n *memnet.Network, _ net.Listener) { n.Partition([]string{"a", "b", "c"}, []string{"a", "c"}) }, waits},
		{"in one group", func(n *memnet.Network, _ net.Listener) { n.Partition([]string{"a", "b", "c"}, []string{"a", "b"}) }, nil},
		{"in one group now", func(n *memnet.Network, _ net.Listener) {
			n.Partition([]string{"a", "b"})
			n.Partition([]string{"a", "b", "c"}, []string{"a", "b"})
		}, nil},
		{"cut off, and b does not listen", func(n *memnet.Network, l net.Listener) { n.Cut("a", "b"); l.Close() }, waits},
		{"cut off, and b is down", func(n *memnet.Network, _ net.Listener) { n.Cut("a", "b"); n.Down("b") }, waits},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				l := listen(t, n)
				test.state(n, l)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := <-beginDial(ctx, n); !errors.Is(err, test.want) {
					t.Errorf("%v, want %v", err, test.want)
				}
			})
		})
	}
}

func TestDialToNowhere(t *testing.T) {
	if _, err := memnet.New().Host("a").Dial(t.Context(), addressC); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("%v, want %v", err, syscall.ECONNREFUSED)
	}
}

// Dial reacts to changes while it waits, and during the round trip.
func TestDialInProgress(t *testing.T) {
	type pendingDial struct {
		network  *memnet.Network
		listener net.Listener
		cancel   context.CancelFunc
	}
	cut := func(n *memnet.Network) { n.Cut("a", "b") }
	freeze := func(n *memnet.Network) { n.Freeze("a") }
	delay := func(n *memnet.Network) { n.SetLinks(memnet.Link{Delay: time.Second}) }

	for _, test := range []struct {
		name   string
		before func(*memnet.Network)
		during func(pendingDial)
		want   error
	}{
		{
			name:   "healed",
			before: cut,
			during: func(d pendingDial) { d.network.Heal() },
		},
		{
			name:   "in one group now",
			before: cut,
			during: func(d pendingDial) { d.network.Partition([]string{"a", "b", "c"}, []string{"a", "b"}) },
		},
		{
			name:   "healed, and b is down",
			before: cut,
			during: func(d pendingDial) {
				d.network.Down("b")
				d.network.Heal()
			},
			want: syscall.ECONNREFUSED,
		},
		{
			name:   "given up",
			before: cut,
			during: func(d pendingDial) { d.cancel() },
			want:   context.Canceled,
		},
		{
			name:   "a goes on",
			before: freeze,
			during: func(d pendingDial) { d.network.Thaw("a") },
		},
		{
			name:   "a crashes",
			before: freeze,
			during: func(d pendingDial) { d.network.Down("a") },
			want:   syscall.ENETDOWN,
		},
		{
			name:   "on the way: arrives",
			before: delay,
			during: func(pendingDial) {},
		},
		{
			name:   "on the way: given up",
			before: delay,
			during: func(d pendingDial) { d.cancel() },
			want:   context.Canceled,
		},
		{
			name:   "on the way: cut off",
			before: delay,
			during: func(d pendingDial) { d.network.Cut("a", "b") },
			want:   context.DeadlineExceeded,
		},
		{
			name:   "on the way: b stops to listen",
			before: delay,
			during: func(d pendingDial) { d.listener.Close() },
			want:   syscall.ECONNREFUSED,
		},
		{
			name:   "on the way: a stands still",
			before: delay,
			during: func(d pendingDial) { d.network.Freeze("a") },
			want:   context.DeadlineExceeded,
		},
		{
			name:   "on the way: a crashes",
			before: delay,
			during: func(d pendingDial) { d.network.Down("a") },
			want:   syscall.ENETDOWN,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				l := listen(t, n)
				test.before(n)

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				dialing := beginDial(ctx, n)
				synctest.Wait()
				waits(t, "Dial", dialing)

				test.during(pendingDial{network: n, listener: l, cancel: cancel})
				if err := <-dialing; !errors.Is(err, test.want) {
					t.Errorf("%v, want %v", err, test.want)
				}
			})
		})
	}
}

// A dial succeeds before the connection is accepted. The connection is reset if the listener closes
// without accepting it.
func TestBacklog(t *testing.T) {
	n := memnet.New()
	l := listen(t, n)
	first, second := dial(t, n), dial(t, n)
	write(t, first, "hello")
	read(t, accept(t, l), "hello")
	require.NoError(t, l.Close())
	if _, err := second.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the connection that was never accepted: %v, want ECONNRESET", err)
	}
	write(t, first, "and on")
}

func TestListen(t *testing.T) {
	for _, test := range []struct {
		name  string
		state func(n *memnet.Network, l net.Listener)
		want  error // error of the next Listen
		open  bool  // the listener is still open
	}{
		{"listening", func(*memnet.Network, net.Listener) {}, syscall.EADDRINUSE, true},
		{"closed", func(_ *memnet.Network, l net.Listener) { l.Close() }, nil, false},
		{"down", func(n *memnet.Network, _ net.Listener) { n.Down("b") }, syscall.ENETDOWN, false},
		{"up again", func(n *memnet.Network, _ net.Listener) { n.Down("b"); n.Up("b") }, nil, false},
		{"another host is down", func(n *memnet.Network, _ net.Listener) { n.Down("a") }, syscall.EADDRINUSE, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				l := listen(t, n)
				accepting := begin(func() error { _, err := l.Accept(); return err })
				synctest.Wait()

				test.state(n, l)
				next, err := n.Host("b").Listen(t.Context(), addressB)
				if !errors.Is(err, test.want) {
					t.Errorf("%v, want %v", err, test.want)
				}

				synctest.Wait()
				if test.open {
					waits(t, "Accept", accepting)
				}

				require.NoError(t, l.Close()) // some are already closed
				if err := <-accepting; !errors.Is(err, net.ErrClosed) {
					t.Errorf("Accept: %v, want net.ErrClosed", err)
				}
				if next != nil { // closing the previous listener does not close it
					dial(t, n)
					require.NoError(t, next.Close())
				}
			})
		})
	}
}

// A frozen host neither reads nor writes, and no data is lost.
func TestFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		a, b := connect(t, n)
		write(t, a, "before, ")

		n.Freeze("b")
		begun := time.Now()
		write(t, a, "during, ")
		got := make(chan string)
		go func() {
			p, err := io.ReadAll(b)
			if err != nil {
				t.Error(err)
			}
			got <- string(p)
		}()
		writing, filling := begin(func() error { _, err := b.Write([]byte("answer")); return err }), beginWrite(a)
		answered := beginRead(a)

		time.Sleep(time.Hour)
		for what, result := range map[string]<-chan error{"Write": writing, "filling the buffer": filling, "its peer's Read": answered} {
			waits(t, what, result)
		}

		n.Thaw("b")
		for _, result := range []<-chan error{writing, filling, answered} {
			require.NoError(t, <-result)
		}

		write(t, a, "after")
		require.NoError(t, a.Close())
		if all, want := <-got, "before, during, "+string(make([]byte, 1<<20))+"after"; all != want {
			t.Errorf("%d bytes have arrived, want %d", len(all), len(want))
		}
		took(t, "it", begun, time.Hour)
	})
}

// A Read that waits when its host is frozen receives nothing until Thaw, and then all data in
// order.
func TestFreezeStopsARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		a, b := connect(t, n)
		got := make([]byte, len("first, second"))
		reading := begin(func() error { _, err := io.ReadFull(b, got); return err })
		synctest.Wait()
		n.Freeze("b")
		write(t, a, "first, ")
		synctest.Wait()
		waits(t, "Read", reading)
		if got[0] != 0 {
			t.Errorf("it has read %q, want nothing", got)
		}
		n.Thaw("b")
		write(t, a, "second")
		if err := <-reading; err != nil || string(got) != "first, second" {
			t.Errorf("read %q, %v, want \"first, second\"", got, err)
		}
	})
}

// A frozen host does not notice events at its peers, and they do not notice events on it.
func TestFreezeHidesWhatHappens(t *testing.T) {
	for _, test := range []struct {
		name   string
		happen func(n *memnet.Network, a, b net.Conn)
		want   error // of b's Read after Thaw
		peer   error // of a's Read
	}{
		{"nothing", func(*memnet.Network, net.Conn, net.Conn) {}, os.ErrDeadlineExceeded, os.ErrDeadlineExceeded},
		{"it has closed", func(_ *memnet.Network, _, b net.Conn) { b.Close() }, net.ErrClosed, io.EOF},
		{"its peer has closed", func(_ *memnet.Network, a, _ net.Conn) { a.Close() }, io.EOF, net.ErrClosed},
		{"its peer has crashed", func(n *memnet.Network, _, _ net.Conn) { n.Down("a") }, syscall.ECONNRESET, syscall.ECONNRESET},
		{"both have closed", func(_ *memnet.Network, a, b net.Conn) { a.Close(); b.Close() }, net.ErrClosed, net.ErrClosed},
		{"it has closed, and it was cut off and healed", func(n *memnet.Network, _, b net.Conn) { n.Cut("b", "a"); b.Close(); n.Heal() },
			net.ErrClosed, syscall.ECONNRESET},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				a, b := connect(t, n)
				n.Freeze("b")
				deadline := time.Now().Add(time.Hour)
				require.NoError(t, errors.Join(a.SetDeadline(deadline), b.SetDeadline(deadline)))

				test.happen(n, a, b)
				reading, writing, peer := beginRead(b), begin(func() error { _, err := b.Write(nil); return err }), beginRead(a)
				synctest.Wait()
				if test.want != net.ErrClosed {
					waits(t, "Read", reading)
					waits(t, "Write", writing)
				}
				if test.peer == io.EOF {
					waits(t, "the peer's Read", peer)
				}

				n.Thaw("b")
				if err := <-reading; !errors.Is(err, test.want) {
					t.Errorf("Read: %v, want %v", err, test.want)
				}
				<-writing
				if err := <-peer; !errors.Is(err, test.peer) {
					t.Errorf("the peer's Read: %v, want %v", err, test.peer)
				}
			})
		})
	}
}

// A frozen host accepts no connections until Thaw. A crash unblocks a pending Accept.
func TestFreezeStopsAccept(t *testing.T) {
	for _, test := range []struct {
		name string
		end  func(n *memnet.Network)
		want error
	}{
		{"thaw", func(n *memnet.Network) { n.Thaw("b") }, nil},
		{"crash", func(n *memnet.Network) { n.Down("b") }, net.ErrClosed},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				l := listen(t, n)

				n.Freeze("b")
				accepting := begin(func() error {
					c, err := l.Accept()
					if err == nil {
						err = c.Close()
					}
					return err
				})
				dial(t, n)
				synctest.Wait()
				waits(t, "Accept", accepting)

				test.end(n)
				if err := <-accepting; !errors.Is(err, test.want) {
					t.Errorf("Accept: %v, want %v", err, test.want)
				}
			})
		})
	}
}

// A frozen host that crashes is no longer frozen after Up.
func TestCrashOfFrozenHost(t *testing.T) {
	n := memnet.New()
	n.Freeze("b")
	n.Down("b")
	n.Up("b")
	a, b := connect(t, n)
	write(t, b, "I am back")
	read(t, a, "I am back")
}
