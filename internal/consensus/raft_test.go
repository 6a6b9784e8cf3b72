package consensus

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// testNode is a node that permits everything, and counts how often it became the leader.
type testNode struct {
	led       atomic.Int32
	suspended atomic.Bool
	stays     bool
}

func (n *testNode) MayLead() error {
	if n.suspended.Load() {
		return errors.New("suspended")
	}
	return nil
}

func (*testNode) Permit(any) error                                { return nil }
func (n *testNode) Stays() bool                                   { return n.stays }
func (*testNode) InCluster() bool                                 { return true }
func (*testNode) MayCampaign() error                              { return nil }
func (*testNode) MayFollow(context.Context, string, uint64) error { return nil }
func (*testNode) AskToCampaign(context.Context, string, uint64) error {
	return errors.New("nobody is there")
}
func (*testNode) StateChanged(raft.RaftState)   {}
func (*testNode) LeaderChanged(string)          {}
func (*testNode) Prepare(context.Context) error { return nil }
func (*testNode) Weaken(time.Duration)          {}
func (n *testNode) Leading(uint64)              { n.led.Add(1) }
func (*testNode) Warn(error, string, ...any)    {}

// lastEntry is a state machine that echoes each command's data.
type lastEntry struct{ applied atomic.Uint64 }

// takesLong is a command that takes two seconds to apply.
const takesLong = "takes long"

func (s *lastEntry) Apply(l *raft.Log) any {
	if string(l.Data) == takesLong {
		time.Sleep(2 * time.Second)
	}
	s.applied.Store(l.Index)
	return l.Data
}

func (s *lastEntry) ApplyBatch(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	for i, l := range logs {
		answers[i] = s.Apply(l)
	}
	return answers
}

func (s *lastEntry) Applied() uint64 { return s.applied.Load() }
func (s *lastEntry) Snapshot() (raft.FSMSnapshot, error) {
	return nil, errors.New("there is no snapshot")
}
func (s *lastEntry) Restore(io.ReadCloser) error { return errors.New("there is no snapshot") }

// noNetwork has no connections.
type noNetwork struct{ closed chan struct{} }

func (n noNetwork) Accept() (net.Conn, error)                            { <-n.closed; return nil, net.ErrClosed }
func (noNetwork) Dial(context.Context, string) (net.Conn, error)         { return nil, net.ErrClosed }
func (noNetwork) DialSnapshot(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }
func (noNetwork) Disconnect()                                            {}

// inMemoryLog returns a log over a store.
func inMemoryLog(t *testing.T, store raft.LogStore) *raftlog.Log {
	t.Helper()
	return logOver(t, store, raft.NewInmemStore())
}

func logOver(t *testing.T, store raft.LogStore, stable raft.StableStore) *raftlog.Log {
	t.Helper()
	log, err := raftlog.Open(func() (*raftlog.Stores, error) {
		return &raftlog.Stores{Log: store, Stable: stable, InMemory: true, Close: func() error { return nil }}, nil
	}, raftlog.Config{Retention: raftlog.Retention{Entries: 1}})
	require.NoError(t, err)
	return log
}

// startAlone starts the only member of a cluster, and returns when it leads. It is shut down at the
// end of the test.
func startAlone(t *testing.T) (*Raft, *testNode) {
	t.Helper()
	return startAloneOn(t, inMemoryLog(t, raft.NewInmemStore()))
}

func startAloneOn(t *testing.T, log *raftlog.Log) (*Raft, *testNode) {
	t.Helper()
	r, node := startMember(t, log, "a")
	for _, err := r.Term(); err != nil; _, err = r.Term() {
		time.Sleep(time.Second)
	}
	return r, node
}

// startMember starts the member "a" of a cluster with these voters. It reaches none of the others.
func startMember(t *testing.T, log Log, voters ...string) (*Raft, *testNode) {
	t.Helper()
	node, network := new(testNode), noNetwork{make(chan struct{})}
	r := newMember(t, "a", node, time.Second)
	runMember(t, r, network, log, voters)
	t.Cleanup(func() { close(network.closed) })
	return r, node
}

// newMember returns a member whose election and heartbeat timeouts are timeout.
func newMember(t *testing.T, self string, node Node, timeout time.Duration) *Raft {
	return New(t.Context(), Config{
		Self: self,
		Node: node,

		Timeout:          10 * time.Second,
		HeartbeatTimeout: timeout,
		ElectionTimeout:  timeout,
		LeaderLease:      timeout / 2,
		RetryWait:        time.Second,

		MaxAppendEntries:  64,
		SnapshotInterval:  time.Hour,
		SnapshotThreshold: 1 << 20,

		Logger: slog.New(slog.DiscardHandler),
	})
}

// runMember starts and bootstraps r. It is shut down at the end of the test.
func runMember(t *testing.T, r *Raft, network Network, log Log, voters []string) {
	t.Helper()
	require.NoError(t, r.Start(Stores{
		Network:   network,
		Log:       log,
		State:     new(lastEntry),
		Snapshots: raft.NewInmemSnapshotStore(),
	}))
	t.Cleanup(func() {
		require.NoError(t, r.Shutdown())
		require.NoError(t, r.Transport.Close())
	})
	require.NoError(t, r.Bootstrap(t.Context(), voters))
}

func TestSingleMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		answer, err := r.Propose(t.Context(), raft.Log{Data: []byte("written")})
		require.NoError(t, err)
		if data, ok := answer.([]byte); !ok || string(data) != "written" {
			t.Errorf("the state machine's answer is %v, want the bytes \"written\"", answer)
		}
		index, err := r.ReadIndex(t.Context())
		if err != nil || index != r.LastIndex() {
			t.Errorf("the read index is %d, %v; want %d", index, err, r.LastIndex())
		}
		if leader := r.Leader(); leader != "a" || !r.IsOnlyVoter() {
			t.Errorf("%q leads %v, want a as the leader and only voter", leader, r.Servers())
		}
	})
}

// A caller may cancel while its entry is being applied. The error must then not claim that the
// entry was not proposed, even if the context's cause looks like such an error. The late response
// must not be written into the caller's results, which the race detector would report.
func TestProposalContinuesWithoutCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, raft.ErrNotLeader)
		defer cancel()
		_, err := r.Propose(ctx, raft.Log{Data: []byte(takesLong)})
		if not := new(NotProposedError); !errors.Is(err, raft.ErrNotLeader) || errors.As(err, &not) {
			t.Errorf("the proposal: %v, want ErrNotLeader and no NotProposedError", err)
		}
		require.NoError(t, r.Barrier(t.Context()))
	})
}

// All methods work on a member that has not started, because raft calls some of them during its
// start.
func TestCallsBeforeStart(t *testing.T) {
	r := New(t.Context(), Config{Self: "a", Node: new(testNode), Timeout: time.Second, Logger: slog.New(slog.DiscardHandler)})
	if r.Started() || r.IsLeader() {
		t.Errorf("started: %t, leader: %t; want neither", r.Started(), r.IsLeader())
	}
	if r.CurrentTerm()+r.LastIndex()+r.CommitIndex()+r.AppliedIndex() > 0 {
		t.Errorf("term %d, last index %d, commit index %d, applied index %d; want all 0",
			r.CurrentTerm(), r.LastIndex(), r.CommitIndex(), r.AppliedIndex())
	}
	if r.Leader() != "" || len(r.Servers()) > 0 {
		t.Errorf("leader %q and servers %v, want none", r.Leader(), r.Servers())
	}

	if _, err := r.Term(); !errors.Is(err, ErrNotLeading) {
		t.Errorf("Term: %v, want ErrNotLeading", err)
	}
	not := new(NotProposedError)
	if _, err := r.Propose(t.Context(), raft.Log{}); !errors.As(err, &not) || !errors.Is(err, ErrNotLeading) {
		t.Errorf("a proposal: %v, want a NotProposedError with ErrNotLeading", err)
	}
	require.NoError(t, r.Shutdown())
	require.NoError(t, r.Transport.Close())
}

// raft may report an election twice, but the node becomes the leader once per term.
func TestLeadingOncePerTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, node := startAlone(t)
		r.prepareToLead()
		if led := node.led.Load(); led != 1 {
			t.Errorf("it began to lead %d times, want once", led)
		}
	})
}
