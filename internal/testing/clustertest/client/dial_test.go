package client_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"
	"go.uber.org/goleak"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// TestDialSkipsUnresponsiveNodes lists unresponsive nodes first, with a timeout longer than the
// test. Dial uses the node that responds.
func TestDialSkipsUnresponsiveNodes(t *testing.T) { // not in parallel: it counts goroutines
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		const frozen, cutOff = "/ip4/10.0.1.1/tcp/9490", "/ip4/10.0.1.2/tcp/9490"
		serveForeign(t, c.Net, frozen, shakeHandsAndWait)
		serveForeign(t, c.Net, cutOff, stayQuiet)
		c.Net.Cut(cutOff, "client")

		synctest.Wait() // let the node's short-lived goroutines exit
		before := goleak.IgnoreCurrent()

		for _, pin := range []bool{false, true} {
			o := clustertest.ClientOptions(c)
			o.RPCTimeout, o.Pin = time.Hour, pin
			db, err := skiff.Dial(clustertest.Context(t), []string{frozen, cutOff, c.Addrs[0]}, o)
			if err != nil {
				t.Fatalf("pinned: %v: %v", pin, err)
			}
			clustertest.MustPut(t, db, "k", "v")
			clustertest.WantValue(t, db, "k", "v")
			if err := db.Close(); err != nil {
				t.Error(err)
			}
		}

		goleak.VerifyNone(t, before)
	})
}

// Dial succeeds if it is called a second before the cluster starts.
func TestDialBeforeDatabase(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		dialled := make(chan error)
		go func() {
			db, err := skiff.Dial(clustertest.Context(t), c.Addrs, clustertest.ClientOptions(c))
			if err == nil {
				err = errors.Join(db.Put([]byte("k"), []byte("v"), nil), db.Close())
			}
			dialled <- err
		}()
		time.Sleep(time.Second)
		for i := range c.Nodes {
			c.Start(i)
		}
		if err := <-dialled; err != nil {
			t.Error(err)
		}
	})
}

// Dial keeps trying if the only node is unresponsive for longer than RPCTimeout. That happens if
// its process is suspended, its machine is overloaded, or a proxy holds its port while it starts.
func TestDialWaitsForSilentNode(t *testing.T) {
	t.Parallel()
	for name, silence := range map[string]func(*testing.T, *clustertest.Cluster) (end func()){
		"frozen": func(_ *testing.T, c *clustertest.Cluster) func() {
			c.Net.Freeze(c.Addrs[0])
			return func() { c.Net.Thaw(c.Addrs[0]) }
		},
		"behind a proxy": func(t *testing.T, c *clustertest.Cluster) func() {
			c.Stop(0)
			l, err := c.Net.Host("proxy").Listen(t.Context(), multiaddr.StringCast(c.Addrs[0]))
			require.NoError(t, err)
			t.Cleanup(func() { _ = l.Close() })
			go func() {
				for {
					conn, err := l.Accept()
					if err != nil {
						return
					}
					_ = conn.Close()
				}
			}()
			return func() { _ = l.Close(); c.Start(0) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, nil)
				time.AfterFunc(7*time.Second, silence(t, c))
				db, err := skiff.Dial(clustertest.Context(t), c.Addrs, clustertest.ClientOptions(c))
				require.NoError(t, err)
				clustertest.MustPut(t, db, "k", "v")
				if err := db.Close(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// Dial waits for nodes that may still start, until its context or RequestTimeout expires. It does
// not wait if a node refuses the client. The error names all addresses.
func TestDialWaitIsBounded(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		context, request time.Duration
		refused          bool
		takes            time.Duration
		want             error
	}{
		"the context ends first": {context: 2 * time.Second, request: time.Minute, takes: 2 * time.Second, want: context.DeadlineExceeded},
		"RequestTimeout":         {context: time.Minute, request: 3 * time.Second, takes: 3 * time.Second, want: skiff.ErrUnreachable},
		"a node refuses":         {context: time.Minute, request: time.Minute, refused: true, want: skiff.ErrPeerRefused},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				network := memnet.New()
				addresses := []string{deadAddr, "/ip4/10.0.0.98/tcp/9490"}
				if test.refused {
					serveForeign(t, network, addresses[1], refuse)
				}

				ctx, cancel := context.WithTimeout(t.Context(), test.context)
				defer cancel()
				begun := time.Now()
				_, err := skiff.Dial(ctx, addresses, skiff.DialOptions{Transport: network.Host("client"), RequestTimeout: test.request})

				if took := time.Since(begun); took < test.takes || took > test.takes+time.Second {
					t.Errorf("took %v, want %v to %v", took, test.takes, test.takes+time.Second)
				}
				if !errors.Is(err, test.want) || !errors.Is(err, skiff.ErrUnreachable) {
					t.Fatalf("got %v, want %v and ErrUnreachable", err, test.want)
				}
				for _, address := range addresses {
					if !strings.Contains(err.Error(), address) {
						t.Errorf("got %v, want an error that names %s", err, address)
					}
				}
			})
		})
	}
}

// TestDialErrorListsEachAddress checks that the error lists the addresses that were tried, in order, and
// no others.
func TestDialErrorListsEachAddress(t *testing.T) {
	t.Parallel()
	network := memnet.New()
	addresses := []string{"/ip4/10.0.1.1/tcp/80", "/ip4/10.0.1.2/tcp/80", "/ip4/10.0.1.3/tcp/80"}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	serveForeign(t, network, addresses[0], stayQuiet)
	serveForeign(t, network, addresses[2], func(c net.Conn) {
		cancel()
		stayQuiet(c)
	})

	for _, asked := range []int{3, 1} { // the second time, the context is already canceled
		_, err := skiff.Dial(ctx, addresses, skiff.DialOptions{Transport: network.Host("client"), RPCTimeout: time.Hour})
		if !errors.Is(err, skiff.ErrUnreachable) || !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v, want ErrUnreachable and context.Canceled", err)
		}

		lines := strings.Split(err.Error(), "\n")
		if len(lines) != asked {
			t.Errorf("%d lines, want one for each of the %d addresses that were asked:\n%v", len(lines), asked, err)
		}
		for i, line := range lines {
			if !strings.Contains(line, addresses[i]) {
				t.Errorf("line %d does not mention %s: %s", i, addresses[i], line)
			}
		}
	}
}

// TestDialUsesOneCluster lists two nodes of different clusters. The first node is slow after the
// handshake. The client binds to the second node's cluster, and never uses its connection to the
// first node.
func TestDialUsesOneCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		slow, other := clustertest.New(t, 1, clustertest.InMemory), clustertest.Prepare(t, 1, clustertest.InMemory)
		other.Net = slow.Net
		other.Addrs[0] = "/ip4/10.0.0.2/tcp/9490"
		other.Start(0)
		other.WaitReady()
		clustertest.MustPut(t, slow.Node(0).DB(), "k", "of the wrong cluster")

		dialled := make(chan struct{})
		var writes atomic.Int32
		slow.Net.OnWrite(func(from, to string, _ int) {
			if from == slow.Addrs[0] && to == "client" && writes.Add(1) > 1 { // the first write is the handshake
				<-dialled
			}
		})
		o := clustertest.ClientOptions(slow)
		o.Pin, o.RetryCount = true, 1
		db, err := skiff.Dial(clustertest.Context(t), []string{slow.Addrs[0], other.Addrs[0]}, o)
		close(dialled)
		require.NoError(t, err)
		defer db.Close()
		other.StopAbruptly(0)
		if value, err := db.Get([]byte("k"), nil); !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("got %q, %v, want ErrPeerRefused by the node of another cluster", value, err)
		}
	})
}
