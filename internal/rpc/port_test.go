package rpc

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// shared starts a Port at addrA with one node per group. Each node replies to requests with its
// group name.
func shared(t *testing.T, network *memnet.Network, groups ...string) map[string]*Endpoint {
	t.Helper()
	host := network.Host(addrA)
	l, err := host.Listen(t.Context(), multiaddr.StringCast(addrA))
	require.NoError(t, err)
	port := NewPort(PortConfig{Address: addrA, Listener: l, Timeout: time.Second, Shared: true})
	port.Serve()

	nodes := map[string]*Endpoint{}
	for _, group := range groups {
		at := addrA
		if group != "" {
			at += "/http-path/" + group
		}
		e := New(Config{
			Address:   at,
			Port:      port,
			Transport: host,
			Timeout:   time.Second,
			Node:      &someNode{},
			Services: Services{
				Client: func(ClientInfo) (wire.Config, Session) { return wire.Config{Handler: echo}, noSession{} },
				Node:   echo,
			},
		})
		e.Serve()
		nodes[group] = e
	}

	t.Cleanup(func() {
		for _, e := range nodes {
			require.NoError(t, e.Close())
		}
		require.NoError(t, port.Close())
	})
	return nodes
}

func newClient(t *testing.T, network *memnet.Network) *Pool {
	p := NewClientPool(ClientConfig{
		Transport:      network.Host("client"),
		Timeout:        time.Second,
		ClusterID:      func() wire.ClusterID { return wire.ClusterID{} },
		KnowsOtherNode: func() bool { return false },
	})
	t.Cleanup(p.Close)
	return p
}

// A connection is routed to the node of the group that it names, until that node is closed. The
// other nodes keep their connections.
func TestPortPassesConnectionsToGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		nodes := shared(t, network, "", "a", "b")
		client := newClient(t, network)
		call := func(to string) error {
			_, err := client.Call(t.Context(), to, methodAny, nil)
			return err
		}

		for _, to := range []string{addrA, addrA + "/http-path/a", addrA + "/http-path/b"} {
			require.NoError(t, call(to))
		}
		for group, e := range nodes {
			if open, _ := e.Clients(); open != 1 {
				t.Errorf("group %q has %d clients, want 1", group, open)
			}
		}

		require.NoError(t, nodes["a"].Close())
		synctest.Wait()
		if err := call(addrA + "/http-path/a"); !errors.Is(err, errs.ErrUnreachable) || NotListening(err) {
			t.Errorf("after it was closed: %v, want ErrUnreachable without NotListening", err)
		} else if want := "stopped or restarting"; !strings.Contains(err.Error(), want) {
			t.Errorf("after it was closed: got %v, want %q in it", err, want)
		}

		nodes["b"].port.Expect("a")
		time.Sleep(time.Second)
		if err := call(addrA + "/http-path/a"); !errors.Is(err, errs.ErrUnreachable) || !NotListening(err) {
			t.Errorf("while it starts: %v, want ErrUnreachable with NotListening", err)
		}

		require.NoError(t, call(addrA+"/http-path/b"))
		if open, _ := nodes["b"].Clients(); open != 1 {
			t.Errorf("b has %d clients, want 1", open)
		}
	})
}

// If a node in a group dials an address without a group, for example from Peers, the error points
// out the missing group.
func TestMemberForgetsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		shared(t, network, "a")
		member := newTestPeer(t, network, addrB+"/http-path/a", time.Minute, echo)
		if err := member.call(t.Context(), addrA, nil); !errors.Is(err, errs.ErrUnreachable) ||
			!strings.Contains(err.Error(), "HOST:PORT/GROUP") {
			t.Error(err)
		}
	})
}

// hangingNode is a Node with a hung disk.
type hangingNode struct {
	someNode
	until chan struct{}
}

func (n *hangingNode) PeerConnected(string, HandshakeID, wire.Greeting, bool) { <-n.until }

// A node that does not complete its handshakes does not block connections to the other nodes on the
// port.
func TestPortWithHangingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		nodes := shared(t, network, "a", "b")
		disk := make(chan struct{})
		defer close(disk)
		nodes["a"].config.Node = &hangingNode{until: disk}

		var refused int
		for range cap(nodes["a"].port.handshakes) {
			c, err := network.Host("peer").Dial(t.Context(), multiaddr.StringCast(addrA))
			require.NoError(t, err)
			defer c.Close()
			require.NoError(t, wire.WritePreface(c, wire.Preface{Kind: wire.KindRPC, From: addrB, To: nodes["a"].Address()}))
			reply, err := wire.ReadPrefaceReply(c)
			require.NoError(t, err)
			if reply.Refused == wire.RefusedNotReady {
				refused++
			}
		}
		if refused == 0 {
			t.Error("no connection was refused")
		}

		_, err := newClient(t, network).Call(t.Context(), nodes["b"].Address(), methodAny, nil)
		require.NoError(t, err)
	})
}
