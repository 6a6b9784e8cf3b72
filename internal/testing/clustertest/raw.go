package clustertest

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/rpctest"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// StartForRawConns starts three nodes for tests that send malformed input over raw connections. At
// the end of the test it checks that the cluster still works.
func StartForRawConns(t testing.TB) *Inspected {
	t.Helper()
	c := Inspect(t, 3, func(_ int, s *Start) {
		s.RPCTimeout = time.Second
		// The highest default. It depends on the limit of open files, which simulated connections do not use.
		s.MaxClients = 16 << 10
		// Creates many tables, even with little data.
		s.StateOptions = &opt.Options{CompactionTableSize: 1 << 10, Compression: opt.NoCompression}
	})

	for _, n := range c.Nodes {
		require.NoError(t, n.WaitReady(c.Ctx))
	}
	MustPut(t, c.Nodes[0].DB(), "mine", "v")
	for _, n := range c.Nodes { // afterwards each node has applied the cluster ID
		require.NoError(t, n.ReadConsensus(c.Ctx))
	}

	t.Cleanup(func() {
		for i, n := range c.Nodes {
			if s := n.State(); s == skiff.StateFailed || s == skiff.StateStopped {
				t.Errorf("node %d is %s, want it running", i, s)
			}
			if err := n.DB().Put(fmt.Appendf(nil, "after %d", i), nil, nil); err != nil {
				t.Errorf("node %d: %v", i, err)
			}
			WantValue(t, n.DB(), "mine", "v")
		}
	})
	return c
}

// DialRaw opens a raw connection, sends a client preface, and reads the reply.
func DialRaw(t testing.TB, ctx context.Context, network *memnet.Network, to string) net.Conn {
	t.Helper()
	port, _ := address.SplitGroup(to)
	c, err := network.Host("client").Dial(ctx, multiaddr.StringCast(port))
	require.NoError(t, err)
	require.NoError(t, wire.WritePreface(c, wire.Preface{Kind: wire.KindClient, To: to}))
	_, err = wire.ReadPrefaceReply(c)
	require.NoError(t, err)
	return c
}

// Handshake connects to the node at p.To, sends the preface p, and returns the reply.
func Handshake(t testing.TB, host *memnet.Host, p wire.Preface) (net.Conn, wire.PrefaceReply) {
	t.Helper()
	c, err := host.Dial(t.Context(), multiaddr.StringCast(p.To))
	require.NoError(t, err)
	require.NoError(t, wire.WritePreface(c, p))
	reply, err := wire.ReadPrefaceReply(c)
	require.NoError(t, err)
	return c, reply
}

// RawConn opens a raw connection to node i from an address that is not a member, and fails the test
// unless the handshake is accepted.
func (c *Inspected) RawConn(i int, kind wire.Kind) net.Conn {
	c.T.Helper()
	conn, reply := Handshake(c.T, c.Net.Host("stranger"), wire.Preface{
		Kind:      kind,
		ClusterID: c.Nodes[i].Cluster.Known(),
		From:      "/ip4/10.0.0.66/tcp/9490",
		To:        c.Addrs[i],
	})
	if reply.Refused != wire.Accepted {
		c.T.Fatalf("handshake: got %+v, want it accepted", reply)
	}
	return conn
}

// Client opens an RPC connection to node i.
func (c *Inspected) Client(i int, kind wire.Kind) *wire.Conn {
	c.T.Helper()
	conn := wire.NewConn(c.RawConn(i, kind), wire.Config{})
	c.T.Cleanup(func() { _ = conn.Close() }) // always nil
	return conn
}

// Call sends a request in the client format, which includes a deadline, and returns the response.
func (c *Inspected) Call(conn *wire.Conn, method byte, payload []byte) ([]byte, error) {
	return conn.Call(c.Ctx, method, protocol.WithDeadline(c.Ctx, payload))
}

// OpenSession opens a write session, and returns its ID.
func (c *Inspected) OpenSession(conn *wire.Conn) uint64 {
	c.T.Helper()
	reply, err := c.Call(conn, protocol.MethodSubmit, command.EncodeRegister(command.Proof{}))
	require.NoError(c.T, err)
	result, err := command.DecodeResult(reply[1+reply[0]:])
	require.NoError(c.T, err)
	return result.Index
}

// Name returns the key under which the state store keeps a user key.
func Name(key string) []byte { return keyspace.Users.Name([]byte(key)) }

// PutOp returns an operation that puts a user key.
func PutOp(key, value string) command.Op {
	return command.Op{Key: Name(key), Value: []byte(value)}
}

// Ops returns a write without conditions.
func Ops(ops ...command.Op) command.Write { return command.Write{Ops: ops} }

// Marshal returns the msgpack encoding of a message. It panics on an error.
func Marshal(message any) []byte {
	b, err := msgpack.Marshal(message)
	if err != nil {
		panic(err)
	}
	return b
}

// FakeNode listens at addr as a node that belongs to no cluster, and serves requests from other
// nodes with answer until the end of the test. That includes those that they send as clients, like
// the check for a split brain.
func FakeNode(t testing.TB, network *memnet.Network, addr string, answer wire.Handler) {
	t.Helper()
	host := network.Host(addr)
	l, err := host.Listen(t.Context(), multiaddr.StringCast(addr))
	require.NoError(t, err)

	n := rpc.New(rpc.Config{
		Address:   addr,
		Listener:  l,
		Transport: host,
		Timeout:   time.Minute,
		Node:      rpctest.InNoCluster,
		Services: rpc.Services{
			Node: answer,
			Client: func(rpc.ClientInfo) (wire.Config, rpc.Session) {
				return wire.Config{Handler: answer}, noSession{}
			},
		},
	})
	n.Serve()
	t.Cleanup(func() { require.NoError(t, n.Close()) })
}

type noSession struct{}

func (noSession) Idle() time.Duration { return 0 }
func (noSession) Close()              {}
