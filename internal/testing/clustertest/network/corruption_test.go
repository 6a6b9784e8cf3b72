package network_test

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// flipper flips one bit in the first message that has a certain value, like a faulty network card.
type flipper struct {
	skiff.Transport
	flipped *atomic.Bool
}

func (f flipper) Dial(ctx context.Context, to multiaddr.Multiaddr) (net.Conn, error) {
	conn, err := f.Transport.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	return flippingConn{conn, f.flipped}, nil
}

type flippingConn struct {
	net.Conn
	flipped *atomic.Bool
}

func (c flippingConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("balance=1000")) && !c.flipped.Swap(true) {
		b = bytes.Replace(b, []byte("balance=1000"), []byte("balance=9000"), 1)
	}
	return c.Conn.Write(b)
}

// Without TLS, a bit flips on the way to a follower. Under any later leader, all nodes have the right value.
func TestFollowerRefusesCorruptEntry(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var flipped atomic.Bool
		c := clustertest.Prepare(t, 3, clustertest.InMemory)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport = flipper{o.Transport, &flipped} }
		c.StartAll()
		clustertest.MustPut(t, c.Node(c.WaitLeader()).DB(), "account", "balance=1000")
		for _, n := range c.Nodes {
			c.WantEverywhere("account", "balance=1000")
			require.NoError(t, n.TransferLeadership(t.Context(), n.Address()))
		}
		c.WantSameState()
		if !flipped.Load() {
			t.Error("no bit was flipped")
		}
	})
}
