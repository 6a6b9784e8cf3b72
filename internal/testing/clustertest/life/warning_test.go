package life_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// busyTransport creates listeners whose first Accept fails with EMFILE.
type busyTransport struct {
	skiff.Transport
}

func (b busyTransport) Listen(ctx context.Context, a multiaddr.Multiaddr) (net.Listener, error) {
	l, err := b.Transport.Listen(ctx, a)
	return &busyListener{Listener: l}, err
}

type busyListener struct {
	net.Listener
	accepted atomic.Bool
}

func (l *busyListener) Accept() (net.Conn, error) {
	if !l.accepted.Swap(true) {
		return nil, syscall.EMFILE
	}
	return l.Listener.Accept()
}

// A node that cannot accept a connection emits a Warning, and tries again.
func TestWarningOfFailedAccept(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 2, nil)
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i == 0 {
				o.Transport = busyTransport{o.Transport}
			}
		}
		n := c.NewNode(0)
		s := n.Subscribe(100)
		require.NoError(t, n.Start(clustertest.Context(t)))
		c.Nodes[0] = n
		c.Start(1)
		if e := clustertest.NextOf[skiff.Warning](t, s); !errors.Is(e.Err, syscall.EMFILE) ||
			!strings.Contains(e.Err.Error(), "accept failed") {
			t.Errorf("warning: got %v, want syscall.EMFILE with 'accept failed'", e.Err)
		}
		c.WaitReady()
	})
}

// Peers does not add members to an existing cluster. A single-node cluster that is restarted with
// Peers emits a Warning, even if those peers are not running.
func TestWarningOfNonMemberPeers(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil }
		c.Start(0)
		c.WaitReady()
		c.Stop(0)
		c.ChangeNode = nil
		n := c.NewNode(0)
		s := n.Subscribe(100)
		require.NoError(t, n.Start(clustertest.Context(t)))
		c.Nodes[0] = n
		if e := clustertest.NextOf[skiff.Warning](t, s); !strings.Contains(e.Err.Error(), "has 2 other nodes") ||
			!strings.Contains(e.Err.Error(), "skiff join") {
			t.Errorf("warning: got %v, want text with 'has 2 other nodes' and 'skiff join'", e.Err)
		}
		c.WaitReady()
	})
}

// If a snapshot transfer fails, the receiving node emits a Warning that names the sender.
func TestWarningOfFailedSnapshotTransfer(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		victim := c.Follower()
		s := c.Node(victim).Subscribe(100)
		attack(c, victim, wire.KindSnapshot, []byte("no state at all"), 0)
		e := clustertest.NextOf[skiff.Warning](t, s)
		for _, word := range []string{"snapshot transfer failed", "from " + c.Addrs[(victim+1)%3]} {
			if !strings.Contains(e.Err.Error(), word) {
				t.Errorf("warning: %v, want %q", e.Err, word)
			}
		}
		c.WantEverywhere("k", c.Put(victim, "k"))
	})
}
