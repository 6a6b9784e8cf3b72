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

// flip is a replacement that changes one bit.
type flip struct {
	from, to string
	done     atomic.Bool
}

// flipper flips one bit in the first message that has a certain value, like a faulty network card.
type flipper struct {
	skiff.Transport
	*flip
}

func (f flipper) Dial(ctx context.Context, to multiaddr.Multiaddr) (net.Conn, error) {
	conn, err := f.Transport.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	return flippingConn{conn, f.flip}, nil
}

type flippingConn struct {
	net.Conn
	*flip
}

func (c flippingConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("balance=1000")) && bytes.Contains(b, []byte(c.from)) && !c.done.Swap(true) {
		b = bytes.Replace(b, []byte(c.from), []byte(c.to), 1)
	}
	return c.Conn.Write(b)
}

// Without TLS, a bit flips on the way to a follower. Under any later leader, all nodes have the right value.
func TestFollowerRefusesCorruptEntry(t *testing.T) {
	t.Parallel()
	for name, flip := range map[string]*flip{
		"the command":                {from: "balance=1000", to: "balance=9000"},
		"the type becomes a no-op":   {from: "\xa4Type\x00", to: "\xa4Type\x01"},
		"the type becomes a barrier": {from: "\xa4Type\x00", to: "\xa4Type\x04"},
		"the name of the stamp":      {from: "\xaaExtensions", to: "\xaaDxtensions"},
	} {
		t.Run(name, func(t *testing.T) { testFlip(t, flip) })
	}
}

func testFlip(t *testing.T, flip *flip) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, clustertest.InMemory)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport = flipper{o.Transport, flip} }
		c.StartAll()
		clustertest.MustPut(t, c.Node(c.WaitLeader()).DB(), "account", "balance=1000")
		for _, n := range c.Nodes {
			c.WantEverywhere("account", "balance=1000")
			require.NoError(t, n.TransferLeadership(t.Context(), n.Address()))
		}
		c.WantSameState()
		if !flip.done.Load() {
			t.Error("no bit was flipped")
		}
	})
}
