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

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Data that has arrived before a cut can be read. Data in transit and later data never arrives.
func TestCutLosesDataInFlight(t *testing.T) {
	for _, cut := range []struct {
		name string
		cut  func(n *memnet.Network)
	}{
		{"Cut", func(n *memnet.Network) { n.Cut("a", "b") }},
		{"Partition", func(n *memnet.Network) { n.Partition([]string{"a", "b"}) }},
	} {
		t.Run(cut.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				a, b := connect(t, n)
				write(t, a, "arrived")
				n.SetLinks(memnet.Link{Delay: time.Second})
				write(t, a, "on its way")

				cut.cut(n)
				require.NoError(t, b.SetReadDeadline(time.Now().Add(time.Hour)))
				got, err := io.ReadAll(b)
				if string(got) != "arrived" || !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("read %q, %v, want \"arrived\" and ErrDeadlineExceeded", got, err)
				}

				require.NoError(t, b.SetReadDeadline(time.Time{}))
				reading, writing := beginRead(b), begin(func() error { _, err := a.Write([]byte("x")); return err })
				synctest.Wait()
				waits(t, "Write", writing)

				n.Heal()
				for _, result := range []<-chan error{reading, writing} {
					if err := <-result; !errors.Is(err, syscall.ECONNRESET) {
						t.Errorf("%v, want %v", err, syscall.ECONNRESET)
					}
				}
			})
		})
	}
}

// A cut in one direction does not affect the other.
func TestCutInOneDirection(t *testing.T) {
	n := memnet.New()
	a, b := connect(t, n)
	n.Cut("a", "b")
	write(t, b, "still here")
	read(t, a, "still here")
}

// A cut link hides that the other end has closed the connection or crashed.
func TestCutHidesPeerClose(t *testing.T) {
	for _, test := range []struct {
		name string
		end  func(n *memnet.Network, a net.Conn)
	}{
		{"close", func(_ *memnet.Network, a net.Conn) { a.Close() }},
		{"crash", func(n *memnet.Network, _ net.Conn) { n.Down("a") }},
		{"close and crash", func(n *memnet.Network, a net.Conn) { a.Close(); n.Down("a"); n.Up("a") }},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				a, b := connect(t, n)

				n.Cut("a", "b")
				test.end(n, a)
				write(t, b, "are you there?")
				reading, writing := beginRead(b), beginWrite(b)
				synctest.Wait()
				waits(t, "Read", reading)
				waits(t, "Write", writing)

				n.Heal()
				for _, result := range []<-chan error{reading, writing} {
					if err := <-result; !errors.Is(err, syscall.ECONNRESET) {
						t.Errorf("%v, want %v", err, syscall.ECONNRESET)
					}
				}
			})
		})
	}
}

// If a link stays cut in the next partition, its connections continue to block.
func TestPartitionAfterPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		_, b := connect(t, n)
		n.Partition([]string{"a", "b", "c"}, []string{"a", "c"})
		reading := beginRead(b)
		n.Partition([]string{"a", "b", "c"}, []string{"b", "c"})
		synctest.Wait()
		waits(t, "Read", reading)
		n.Partition([]string{"a", "b", "c"}, []string{"a", "b"})
		if err := <-reading; !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("Read: %v, want ECONNRESET", err)
		}
	})
}

// OnWrite calls the function before each write, and the function may cut the link.
func TestOnWriteCuts(t *testing.T) {
	n := memnet.New()
	a, b := connect(t, n)
	n.OnWrite(func(from, to string, bytes int) {
		if from == "a" && to == "b" && bytes == 3 {
			n.Cut(from, to)
		}
	})
	write(t, a, "four")
	write(t, b, "two")
	require.NoError(t, a.SetWriteDeadline(time.Now().Add(time.Millisecond)))
	if _, err := a.Write([]byte("one")); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Write: %v, want ErrDeadlineExceeded", err)
	}
	read(t, b, "four")
	require.NoError(t, b.SetReadDeadline(time.Now()))
	if _, err := b.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Read: %v, want ErrDeadlineExceeded", err)
	}
}

// Exceeded returns the number of connections that Limit has reset.
func TestLimitResetsConnections(t *testing.T) {
	n := memnet.New()
	n.Limit("a", "b", 3)
	for range 2 {
		a, b := connect(t, n)
		write(t, b, "the other direction has no limit")
		write(t, a, "3 b")
		if _, err := a.Write([]byte("1")); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("Write: %v, want ECONNRESET", err)
		}
	}
	if got := n.Exceeded(); got != 2 {
		t.Errorf("%d connections, want 2", got)
	}
}

// Until Heal, a shielded host accepts no connections, but can dial other hosts.
func TestShield(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		address := map[string]multiaddr.Multiaddr{}
		for _, host := range []string{"a", "b"} {
			address[host] = multiaddr.StringCast("/dns/" + host + "/tcp/1")
			l, err := n.Host(host).Listen(t.Context(), address[host])
			require.NoError(t, err)
			defer l.Close()
		}
		dial := func(from, to string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return n.Host(from).Dial(ctx, address[to])
		}

		in, err := dial("b", "a")
		require.NoError(t, err)
		out, err := dial("a", "b")
		require.NoError(t, err)

		n.Shield("a")
		if _, err := in.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("the connection from outside: %v, want ECONNRESET", err)
		}
		write(t, out, "still here")
		if _, err := dial("b", "a"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("from outside: %v, want context.DeadlineExceeded", err)
		}
		for _, to := range []string{"a", "b"} {
			_, err := dial("a", to)
			require.NoError(t, err)
		}

		n.Heal()
		_, err = dial("b", "a")
		require.NoError(t, err)
	})
}
