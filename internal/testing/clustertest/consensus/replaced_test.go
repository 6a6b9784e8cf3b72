package consensus_test

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A new process is admitted at a node's address, and the old process does not notice. From then on
// the old process can neither vote nor acknowledge entries: its Raft connections are closed, and
// neither side can open new connections. It may still ask for its status; see the next test.
func TestReplacedProcessIsRefusedByRaft(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		leader, other, old := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		ask := func(from, to int) error {
			id := c.Nodes[to].Address()
			return c.Nodes[from].Raft.Transport.RequestPreVote(raft.ServerID(id), raft.ServerAddress(id),
				&raft.RequestPreVoteRequest{RPCHeader: c.Header(from), Term: 1}, &raft.RequestPreVoteResponse{})
		}
		require.NoError(t, ask(1, 2))
		require.NoError(t, ask(2, 1))

		c.Net.Cut(leader.Address(), old.Address())
		c.Net.Cut(old.Address(), leader.Address())
		admitted, err := leader.Replica.Propose(c.Ctx, command.EncodeAdmit(old.Address(), []byte("another process.")))
		require.NoError(t, err)
		require.NoError(t, other.Replica.AwaitApplied(c.Ctx, admitted.Index))

		for _, way := range [][2]int{{1, 2}, {2, 1}} {
			clustertest.Until(t, "it is refused", func() bool { return errors.Is(ask(way[0], way[1]), skiff.ErrPeerRefused) })
		}

		id, addr := raft.ServerID(old.Address()), raft.ServerAddress(old.Address())
		err = other.Raft.Transport.RequestPreVote(id, addr, &raft.RequestPreVoteRequest{
			RPCHeader:    c.Header(1),
			Term:         leader.Raft.CurrentTerm() + 1,
			LastLogIndex: other.Raft.LastIndex(),
			LastLogTerm:  leader.Raft.CurrentTerm(),
		}, &raft.RequestPreVoteResponse{})
		if !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("a pre-vote request to the replaced process: got %v, want ErrPeerRefused", err)
		}

		c.Net.Heal()
		clustertest.Until(t, "it is sent no entries", func() bool {
			return errors.Is(leader.Raft.Transport.AppendEntries(id, addr, &raft.AppendEntriesRequest{
				RPCHeader: c.Header(0),
				Term:      leader.Raft.CurrentTerm(),
			}, &raft.AppendEntriesResponse{}), skiff.ErrPeerRefused)
		})

		if err := old.Err(); err != nil {
			t.Errorf("the old process has already stopped: %v", err)
		}
	})
}

// A replaced process can neither open nor receive Raft connections. It may still send RPCs, so that
// it can learn that it was replaced.
func TestReplacedProcessMayRequestItsStatus(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		n, peer := c.Nodes[0], c.Addrs[2]
		_, err := n.Replica.Propose(c.Ctx, command.EncodeAdmit(peer, []byte("another process.")))
		require.NoError(t, err)
		for kind, ok := range map[wire.Kind]bool{
			wire.KindRaft: false, wire.KindSnapshot: false, wire.KindRPC: true, wire.KindClient: true,
		} {
			for term, reply := range map[uint64]wire.Refusal{
				0:                          wire.RefusedStale,
				n.Raft.CurrentTerm():       wire.RefusedStale, // admitted earlier in this term
				n.Raft.CurrentTerm() + 100: wire.Accepted,     // admitted by an entry that this node lacks
			} {
				if ok {
					reply = wire.Accepted
				}
				p := wire.Preface{
					Kind:      kind,
					ClusterID: n.Cluster.Known(),
					From:      peer,
					To:        n.Address(),
					Identity:  wire.Identity{Term: term},
				}
				conn, got := clustertest.Handshake(t, c.Net.Host(peer), p)
				require.NoError(t, conn.Close())
				if got.Refused != reply {
					t.Errorf("%s from one admitted in term %d: %s, want %s", kind, term, got.Refused, reply)
				}
			}
			conn, err := n.Network.Dial(c.Ctx, peer, kind)
			switch {
			case ok && err != nil:
				t.Errorf("dial the peer for %s: got %v, want success", kind, err)
			case !ok && !errors.Is(err, skiff.ErrPeerRefused):
				t.Errorf("dial the peer for %s: got %v, want ErrPeerRefused", kind, err)
			case err == nil:
				require.NoError(t, conn.Close())
			}
		}
	})
}

// A process stops when it receives the entry that admits another process at its address. It does
// not store the entry, because with that entry it could be elected.
func TestReplacedProcessStops(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		old := c.Nodes[2]
		events := old.Subscribe(10, skiff.KindRemoved)
		term, last := old.Raft.CurrentTerm(), old.Raft.LastIndex()

		receive := func(address string) error {
			answer := make(chan raft.RPCResponse, 1)
			old.Raft.Transport.Receive(raft.RPC{RespChan: answer, Command: &raft.AppendEntriesRequest{
				RPCHeader:    c.Header(0),
				Term:         term,
				PrevLogEntry: last + 1,
				PrevLogTerm:  term, // an entry that the node lacks
				Entries: []*raft.Log{{
					Index:      last + 2,
					Term:       term,
					Extensions: command.EncodeStamp(command.Stamp{}),
					Data:       command.EncodeAdmit(address, []byte("another process.")),
				}},
			}})
			return (<-answer).Error
		}

		if err := receive(c.Addrs[1]); err != nil {
			t.Errorf("an admission at another address: got %v, want no error", err)
		}
		if err := receive(old.Address()); !errors.Is(err, skiff.ErrNodeReplaced) {
			t.Errorf("an admission at the node's own address: got %v, want ErrNodeReplaced", err)
		}

		c.Wait("it has ended", old.Done())
		if err := old.Err(); !errors.Is(err, skiff.ErrNodeReplaced) {
			t.Errorf("the node stopped with %v, want ErrNodeReplaced", err)
		}
		if _, told := <-events.C; !told {
			t.Error("no Removed event was emitted")
		}
	})
}

// Only the leader of the current term can transfer leadership. A delayed request from an earlier
// term is refused, because the current leader relies on its lease.
func TestStandNowFromLeaderOnly(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		n := c.Nodes[1]
		term := n.Raft.CurrentTerm()
		for _, other := range []uint64{term - 1, term + 1} {
			if err := n.Raft.Transport.Campaign(c.Ctx, other); !errors.Is(err, consensus.ErrOtherTerm) {
				t.Errorf("in term %d, a request from the leader of term %d: got %v, want ErrOtherTerm",
					term, other, err)
			}
		}
		if _, err := n.Services.Node(c.Ctx, protocol.MethodCampaign, []byte("now")); err == nil {
			t.Error("a request that does not decode is taken")
		}
		if now := n.Raft.CurrentTerm(); now != term || n.Raft.State() != raft.Follower {
			t.Errorf("the node is a %v in term %d, want a follower in term %d", n.Raft.State(), now, term)
		}
		c.Elect(1) // sends the request with the current term
	})
}

// The reply to an admission request contains the log position up to which the node must catch up
// before it votes.
func TestAdmissionReturnsLogPosition(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 2, nil)
		leader, member := c.Nodes[0], c.Nodes[1]
		require.NoError(t, leader.DB().WithContext(c.Ctx).Put([]byte("k"), nil, nil))
		before := leader.Raft.LastIndex()
		entry, err := leader.Admin.Admit(c.Ctx,
			membership.Process{Address: member.Address(), Identity: member.Member.Identity(), Cluster: leader.Cluster.Known()})
		require.NoError(t, err)
		if entry.Index <= before || entry.Term != leader.Raft.CurrentTerm() {
			t.Errorf("admitted by entry %d of term %d, want an entry after %d, of term %d",
				entry.Index, entry.Term, before, leader.Raft.CurrentTerm())
		}
		if a, _ := leader.Machine.Admitted(member.Address()); a.Index <= before {
			t.Error("the entry is not applied")
		}
	})
}

// A node can open Raft connections if the cluster ID is only in its log and not yet known to be
// committed, because its vote may be needed.
func TestClusterIDFromLog(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 2, nil)
		n := c.Nodes[1]
		id := n.Cluster.Known()
		n.Cluster.Store(nil)
		if got := n.Member.LoggedClusterID(); got != id || id.IsZero() {
			t.Errorf("the cluster ID in the log is %s, want %s, which must not be zero", got, id)
		}
		conn, err := n.Network.Dial(c.Ctx, c.Addrs[0], wire.KindRaft)
		require.NoError(t, err)
		require.NoError(t, conn.Close())
	})
}
