package rpc

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// TestHandshakeDecision checks which connections are accepted.
func TestHandshakeDecision(t *testing.T) {
	mine, foreign, none := wire.ClusterID{1}, wire.ClusterID{2}, wire.ClusterID{}
	raftOnly, nodes := []wire.Kind{wire.KindRaft, wire.KindSnapshot}, []wire.Kind{wire.KindRaft, wire.KindRPC, wire.KindSnapshot}
	all := append([]wire.Kind{wire.KindClient}, nodes...)
	member := listenerState{self: addrA, clusterID: mine}
	replaced := listenerState{self: addrA, clusterID: mine, replaced: true}
	founder := listenerState{self: addrA, initialMembers: []string{addrA, addrB}}
	joining := listenerState{self: addrA}
	for _, test := range []struct {
		name  string
		kinds []wire.Kind
		p     wire.Preface
		c     listenerState
		want  wire.Refusal
	}{
		{"a member", nodes, wire.Preface{From: addrB, To: addrA, ClusterID: mine}, member, wire.Accepted},
		{
			"a client that knows the cluster, by another name", []wire.Kind{wire.KindClient},
			wire.Preface{To: addrB, ClusterID: mine}, member, wire.Accepted,
		},
		{"a client that does not yet", []wire.Kind{wire.KindClient}, wire.Preface{To: addrA}, member, wire.Accepted},
		{"a dialer with the wrong address", nodes, wire.Preface{From: addrB, To: addrB, ClusterID: mine}, member, wire.RefusedAddress},
		{"a member of another cluster", all, wire.Preface{From: addrB, To: addrA, ClusterID: foreign}, member, wire.RefusedCluster},
		{
			"requests without a cluster ID", []wire.Kind{wire.KindRPC},
			wire.Preface{From: addrB, To: addrA, ClusterID: none}, member, wire.Accepted,
		},
		{"Raft RPCs without a cluster ID", raftOnly, wire.Preface{From: addrB, To: addrA, ClusterID: none}, member, wire.RefusedCluster},
		{"a process that was replaced", raftOnly, wire.Preface{From: addrB, To: addrA, ClusterID: mine}, replaced, wire.RefusedStale},
		{"for what is not known", []wire.Kind{0, 9}, wire.Preface{From: addrB, To: addrA, ClusterID: mine}, member, wire.RefusedOther},
		{"another initial member", nodes, wire.Preface{From: addrB, To: addrA}, founder, wire.Accepted},
		{
			"Raft RPCs from a node that is not an initial member", raftOnly,
			wire.Preface{From: "stranger", To: addrA, ClusterID: foreign}, founder, wire.RefusedCluster,
		},
		{
			"requests from a node that is not an initial member", []wire.Kind{wire.KindRPC, wire.KindClient},
			wire.Preface{From: "stranger", To: addrA, ClusterID: foreign}, founder, wire.Accepted,
		},
		{"a leader that dials a joining node", nodes, wire.Preface{From: addrB, To: addrA, ClusterID: mine}, joining, wire.Accepted},
	} {
		for _, kind := range test.kinds {
			test.p.Kind = kind
			if got, text := checkPreface(test.p, test.c); got != test.want || (text == "") != (got == wire.Accepted) {
				t.Errorf("%s, for %s: %s (%s), want %s", test.name, kind, got, text, test.want)
			}
		}
	}
}

// A node with another protocol version gets RefusedVersion.
func TestOtherVersionIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		newPostOf(t, network, addrA, 0, &someNode{self: HandshakeID{ClusterID: wire.ClusterID{1}}}, nil)
		c, err := network.Host("older").Dial(t.Context(), multiaddr.StringCast(addrA))
		require.NoError(t, err)
		defer c.Close()
		_, err = c.Write([]byte("skiff\x01"))
		require.NoError(t, err)
		reply, err := wire.ReadPrefaceReply(c)
		require.NoError(t, err)

		if reply.Refused != wire.RefusedVersion {
			t.Errorf("the refusal is %v, want %v", reply.Refused, wire.RefusedVersion)
		}
		if want := (wire.ClusterID{1}); reply.ClusterID != want {
			t.Errorf("the cluster ID is %v, want %v", reply.ClusterID, want)
		}
		if !strings.Contains(reply.Message, "version") {
			t.Errorf("the message is %q, want it to mention the version", reply.Message)
		}
	})
}

// A leader neither opens nor accepts Raft or snapshot connections with a replaced process. Requests
// between the two still work.
func TestReplacedProcessIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id := wire.ClusterID{1}
		admitted, older := wire.Identity{Incarnation: wire.Incarnation{1}}, wire.Identity{Incarnation: wire.Incarnation{2}}
		network := memnet.New()
		old := newPostOf(t, network, addrB, 0, &someNode{self: HandshakeID{id, older}}, echo)
		leader := newPostOf(t, network, addrA, 0, &someNode{
			self:     HandshakeID{ClusterID: id},
			replaced: func(address string, is HandshakeID) bool { return address == addrB && is.Identity != admitted },
		}, echo)
		for kind, want := range map[wire.Kind]error{
			wire.KindRaft:     errs.ErrPeerRefused,
			wire.KindSnapshot: errs.ErrPeerRefused,
			wire.KindRPC:      nil,
		} {
			for _, side := range []struct {
				from *testPeer
				to   string
			}{{leader, addrB}, {old, addrA}} {
				c, err := side.from.Dial(t.Context(), side.to, kind)
				if !errors.Is(err, want) || (err == nil) != (want == nil) {
					t.Errorf("%s to %s: %v, want %v", kind, side.to, err, want)
				}
				if err == nil {
					_ = c.Close()
				}
			}
		}
	})
}

// When a process is replaced, its Raft connections are closed. Its request connections stay open,
// so that it can learn of the replacement.
func TestCloseReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		gone := false
		leader := newPostOf(t, network, addrA, 0, &someNode{replaced: func(string, HandshakeID) bool { return gone }}, echo)
		newTestPeer(t, network, addrB, 0, echo)
		c, err := leader.Dial(t.Context(), addrB, wire.KindRaft)
		require.NoError(t, err)
		defer c.Close()
		require.NoError(t, leader.call(t.Context(), addrB, nil))
		gone = true
		leader.CloseReplaced()
		if _, err := c.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the connection for raft: %v, want %v", err, io.EOF)
		}
		require.NoError(t, leader.call(t.Context(), addrB, nil))
		if n := len(leader.seen.Dials(addrB)); n != 2 {
			t.Errorf("%d dials, want 2: one for raft, and one for requests, whose connection stays open", n)
		}
	})
}
