package consensus_test

import (
	"errors"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// faultyDisk wraps a node's Raft stores. A test can make the log unreadable, and the stable store
// unwritable.
type faultyDisk struct {
	raft.LogStore
	raft.StableStore
	unreadable, unwritable atomic.Bool
}

func (d *faultyDisk) GetLog(index uint64, out *raft.Log) error {
	if d.unreadable.Load() {
		return &fs.PathError{Op: "read", Path: "log.db", Err: logtest.ErrBadDisk}
	}
	return d.LogStore.GetLog(index, out)
}

func (d *faultyDisk) Set(key, value []byte) error {
	if d.unwritable.Load() {
		return logtest.ErrBadDisk
	}
	return d.StableStore.Set(key, value)
}

func (d *faultyDisk) SetUint64(key []byte, value uint64) error {
	if d.unwritable.Load() {
		return logtest.ErrBadDisk
	}
	return d.StableStore.SetUint64(key, value)
}

// newFaultyCluster starts three nodes on disks that a test can break.
func newFaultyCluster(t *testing.T) (*clustertest.Inspected, []*faultyDisk) {
	t.Helper()
	var disks []*faultyDisk
	c := clustertest.StartWithManualElections(t, 3, clustertest.Stores(func(_ int, s *raftlog.Stores) {
		d := &faultyDisk{LogStore: s.Log, StableStore: s.Stable}
		s.Log, s.Stable = d, d
		disks = append(disks, d)
	}))
	return c, disks
}

// wantFailed waits until a node has stopped itself, and checks its error.
func wantFailed(c *clustertest.Inspected, n *clustertest.Node, why string) {
	c.T.Helper()
	c.Wait("the node fails", n.Done())
	for what, err := range map[string]error{"Err": n.Err(), "Put": n.DB().Put([]byte("k"), nil, nil)} {
		if !errors.Is(err, skiff.ErrFailed) || !errors.Is(err, logtest.ErrBadDisk) || !strings.Contains(err.Error(), why) {
			c.T.Errorf("%s: %v, want ErrFailed and %q", what, err, why)
		}
	}
	if s := n.State(); s != skiff.StateFailed {
		c.T.Errorf("the node is %q, want %q", s, skiff.StateFailed)
	}
}

// A node that cannot read its Raft log stops itself. raft alone would panic on an unreadable entry
// to apply, and hang on an unreadable entry to send. The process and the other nodes keep running.
func TestLogThatCannotBeRead(t *testing.T) {
	t.Parallel()
	for role, sick := range map[string]int{"leader": 0, "follower": 1} {
		t.Run(role, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c, disks := newFaultyCluster(t)
				require.NoError(t, c.Nodes[0].DB().Put([]byte("k"), []byte("before"), nil))
				for _, n := range c.Nodes { // so that each of them can be elected
					_, err := n.DB().Get([]byte("k"), nil)
					require.NoError(t, err)
				}

				disks[sick].unreadable.Store(true)
				if role == "follower" { // a follower reads the entries that it applies
					require.NoError(t, c.Nodes[0].DB().Put([]byte("k"), []byte("after"), nil))
				}
				wantFailed(c, c.Nodes[sick], "read log entry")

				if role == "leader" {
					id, addr := raft.ServerID(c.Addrs[2]), raft.ServerAddress(c.Addrs[2])
					heartbeat := &raft.AppendEntriesRequest{RPCHeader: c.Header(sick), Term: c.Nodes[sick].Raft.CurrentTerm()}
					if err := c.Nodes[sick].Raft.Transport.AppendEntries(id, addr, heartbeat, &raft.AppendEntriesResponse{}); err == nil {
						t.Error("the failed leader still sends heartbeats")
					}
					c.Elect(1)
				}

				require.NoError(t, c.Nodes[2].DB().WithContext(c.Ctx).Put([]byte("k"), []byte("later"), nil))
			})
		})
	}
}

// A request for a watch's history fails with ErrReadFailed if the log is unreadable, so that the
// client resumes on another node.
func TestHistoryThatCannotBeRead(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, disks := newFaultyCluster(t)
		require.NoError(t, c.Nodes[0].DB().Put([]byte("k"), nil, nil))
		disks[1].unreadable.Store(true)
		ask := func(r protocol.HistoryRequest) error {
			_, err := c.Nodes[1].Services.Node(c.Ctx, protocol.MethodHistory, clustertest.Marshal(r))
			return protocol.DecodeError(err)
		}
		readErr, hashErr := ask(protocol.HistoryRequest{From: 1}), ask(protocol.HistoryRequest{From: 2, OnlyHash: true})
		for what, err := range map[string]error{"an entry": readErr, "its hash": hashErr} {
			if !errors.Is(err, skiff.ErrReadFailed) || !strings.Contains(err.Error(), logtest.ErrBadDisk.Error()) {
				t.Errorf("%s: %v, want ErrReadFailed", what, err)
			}
		}
	})
}

// A node that cannot persist a request's higher term neither panics nor accepts the request.
func TestTermThatCannotBeStored(t *testing.T) {
	t.Parallel()
	for name, ask := range map[string]func(from *raft.NetworkTransport, to string, h raft.RPCHeader, term uint64) (agreed bool){
		"a heartbeat": func(from *raft.NetworkTransport, to string, h raft.RPCHeader, term uint64) bool {
			var resp raft.AppendEntriesResponse
			err := from.AppendEntries(raft.ServerID(to), raft.ServerAddress(to),
				&raft.AppendEntriesRequest{RPCHeader: h, Term: term}, &resp)
			return err == nil && resp.Success
		},
		"a candidate": func(from *raft.NetworkTransport, to string, h raft.RPCHeader, term uint64) bool {
			var resp raft.RequestVoteResponse
			request := &raft.RequestVoteRequest{
				RPCHeader:          h,
				Term:               term,
				LastLogIndex:       1 << 30,
				LastLogTerm:        term,
				LeadershipTransfer: true,
			}
			err := from.RequestVote(raft.ServerID(to), raft.ServerAddress(to), request, &resp)
			return err == nil && resp.Granted
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c, disks := newFaultyCluster(t)
				sick := c.Nodes[1]
				disks[1].unwritable.Store(true)
				agreed := make(chan bool, 1)
				from := c.Nodes[2].Raft.Transport.NetworkTransport // bypasses the sender's checks in consensus.Transport
				go func() { agreed <- ask(from, sick.Address(), c.Header(2), sick.Raft.CurrentTerm()+1) }()
				wantFailed(c, sick, "store term or vote")
				require.NoError(t, sick.Stop(c.Ctx)) // aborts the request, which gets no reply
				if <-agreed {
					t.Error("the node accepted the request")
				}
				require.NoError(t, c.Nodes[0].DB().WithContext(c.Ctx).Put([]byte("k"), nil, nil))
			})
		})
	}
}
