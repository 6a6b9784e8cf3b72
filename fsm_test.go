package skiff

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// tester is a *testing.T or a *rapid.T.
type tester interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
	Cleanup(func())
}

var errCallerCanceled = errors.New("canceled by the caller")

// bubble runs a test in a synctest bubble. Its time advances only while all goroutines are blocked,
// so a busy machine causes no timeouts.
func bubble(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Second) }) // goleveldb's buffer pool runs for a second after Close
		test(t)
	})
}

// startedNode starts a node, and stops it at the end of the test.
func startedNode(t *testing.T, ctx context.Context, addr string, o Options) *Node {
	t.Helper()
	n, err := New(addr, o)
	require.NoError(t, err)
	require.NoError(t, n.Start(ctx))
	t.Cleanup(func() { require.NoError(t, n.Stop(context.Background())) })
	return n
}

// machine is a state machine with raft's FSM interface. It records its callbacks.
type machine struct {
	*fsm
	log      *raftlog.Log
	clusters []string
	failures []error

	onCluster error // returned when a cluster's id is applied
}

// newMachine returns a machine for a state, with an empty log in memory.
func newMachine(t tester, store *storage.Store) *machine {
	t.Helper()
	m := &machine{log: memoryLog()}
	sm, err := newStateMachine(store, statemachine.Config{
		OnClusterID: func(id []byte) error { m.clusters = append(m.clusters, string(id)); return m.onCluster },
		OnFailure:   func(err error) { m.failures = append(m.failures, err) },
	})
	require.NoError(t, err)
	m.fsm = newTestFSM(sm, storage.NewMemoryRoot(), m.log, nil)
	return m
}

// newTestFSM returns a node's fsm, with practically no rate limit for snapshot transfers.
func newTestFSM(m *statemachine.Machine, root storage.Root, log *raftlog.Log, o *opt.Options) *fsm {
	return &fsm{Machine: m, ctx: context.Background(), snapshots: newSnapshotStore(snapshot.Config{
		Machine:      m,
		Log:          log,
		Root:         root,
		StateOptions: o,
		ChunkSize:    256,
		Rate:         1 << 40,
	}, func(Event) {})}
}

// freshMachine returns a machine with an empty state in memory.
func freshMachine(t *testing.T) *machine {
	t.Helper()
	store, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = store.Close() }) // a second Close does no harm
	return newMachine(t, store)
}

// results applies entries, and fails the test if the machine fails.
func (m *machine) results(t tester, logs ...*raft.Log) []command.Result {
	t.Helper()
	results := make([]command.Result, len(logs))
	for i, r := range m.ApplyBatch(logs) {
		var ok bool
		if results[i], ok = r.(command.Result); !ok {
			t.Fatalf("entry %d: got %v, want a command.Result", logs[i].Index, r)
		}
	}
	return results
}

// contents returns all pairs as "key=value@version".
func contents(t tester, s *storage.Store) []string {
	t.Helper()
	it := s.NewIterator(nil, nil)
	defer it.Release()
	pairs := []string{}
	for it.Next() {
		pairs = append(pairs, fmt.Sprintf("%s=%s@%d", keyspace.Users.Key(it.Key()), it.Value(), it.Version()))
	}
	require.NoError(t, it.Error())
	return pairs
}

// entry returns a log entry of term 1 with a command.
func entry(index uint64, data []byte) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: data}
}

func registerEntry(index uint64) *raft.Log {
	return entry(index, command.EncodeRegister(command.Proof{}))
}

func writeEntry(index, session, seq, low uint64, writes ...command.Write) *raft.Log {
	encoded := make([][]byte, len(writes))
	for i, w := range writes {
		encoded[i] = command.EncodeWrite(w)
	}
	return entry(index, command.EncodeWrites(session, command.Proof{}, seq, low, nil, encoded))
}

// configurationEntry returns a log entry with a configuration of voters.
func configurationEntry(index uint64, voters ...raft.ServerID) *raft.Log {
	var c raft.Configuration
	for _, v := range voters {
		c.Servers = append(c.Servers, raft.Server{ID: v, Address: raft.ServerAddress(v)})
	}
	return &raft.Log{Index: index, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}
}

// userKey returns a key with the prefix of the application's key space.
func userKey(key string) []byte { return keyspace.Users.Name([]byte(key)) }

func putOp(key, value string) command.Op {
	return command.Op{Key: userKey(key), Value: []byte(value)}
}
func deleteOp(key string) command.Op { return command.Op{Key: userKey(key), Kind: command.OpDelete} }

func ops(ops ...command.Op) command.Write { return command.Write{Ops: ops} }

// The fsm returns the state machine's results and errors to raft, and decodes raft's configuration
// entries.
func TestRaftAppliesEntries(t *testing.T) {
	m := freshMachine(t)
	results := m.results(t,
		registerEntry(1), configurationEntry(2, "a", "b"), writeEntry(3, 1, 1, 0, ops(putOp("k", "v"))))
	if results[0].Index != 1 || len(results[2].Outcomes) != 1 {
		t.Errorf("the results are %+v, want index 1 in the first, and one outcome in the third", results)
	}
	if got, want := contents(t, m.Store()), []string{"k=v@3"}; !slices.Equal(got, want) {
		t.Errorf("the state is %q, want %q", got, want)
	}
	members := []statemachine.Member{{Address: "a", Voter: true}, {Address: "b", Voter: true}}
	for _, m := range []*machine{m, newMachine(t, m.Store())} {
		if got := m.Members(); got.Index != 2 || !slices.Equal(got.List, members) {
			t.Errorf("members are %+v, want %+v at index 2", got, members)
		}
	}

	bad := &raft.Log{Index: 4, Term: 1, Type: raft.LogConfiguration, Data: []byte("bad")}
	batch := []*raft.Log{writeEntry(3, 1, 1, 0), bad}
	responses := m.ApplyBatch(batch)
	if len(responses) != len(batch) {
		t.Errorf("got %d responses for %d entries, want one for each", len(responses), len(batch))
	}
	for _, r := range responses {
		if _, failed := r.(error); !failed {
			t.Errorf("after an entry that cannot be applied: got %v, want an error", r)
		}
	}

	if err, _ := m.Apply(writeEntry(5, 1, 2, 0)).(error); err == nil || len(m.failures) != 1 ||
		err.Error() != m.failures[0].Error() {
		t.Errorf("Apply returned %v, and reported %v, want the same error, reported once", err, m.failures)
	}
	if _, err := m.Snapshot(); err == nil {
		t.Error("Snapshot succeeded on a failed state machine")
	}
}

// Errors of the state machine have the documented kinds.
func TestKindsOfStateMachineFailures(t *testing.T) {
	for want, cause := range map[error]error{
		ErrDiverged: &statemachine.DivergedError{Index: 7},
		ErrCorrupt:  storage.ErrCorrupt,
	} {
		m := freshMachine(t)
		m.Fail(fmt.Errorf("write state: %w", cause))
		response, _ := m.Apply(registerEntry(1)).(error)
		_, snapshot := m.Snapshot()
		for where, err := range map[string]error{"Apply": response, "Snapshot": snapshot, "OnFailure": m.failures[0]} {
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", where, err, want)
			}
		}
	}
}

func TestWaitApplied(t *testing.T) {
	m := freshMachine(t) // outside of the bubble, because goleveldb has goroutines
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		done := make(chan uint64, 10)
		for _, min := range []uint64{1, 5, 5, 6, 9} {
			go func() {
				if err := m.waitApplied(ctx, min); err == nil {
					done <- min
				} else if errors.Is(err, errCallerCanceled) {
					done <- 100 + min
				}
			}()
		}

		reached := func() []uint64 {
			synctest.Wait()
			var all []uint64
			for len(done) > 0 {
				all = append(all, <-done)
			}
			slices.Sort(all)
			return all
		}

		require.NoError(t, m.waitApplied(ctx, 0)) // reached already
		for _, step := range []struct {
			to, value uint64
			want      []uint64
		}{
			{to: 0, value: 0},
			{to: 1, value: 1, want: []uint64{1}},
			{to: 4, value: 4},
			{to: 5, value: 5, want: []uint64{5, 5}},
			{to: 2, value: 5},
			{to: 5, value: 5},
			{to: 7, value: 7, want: []uint64{6}},
		} {
			m.results(t, registerEntry(step.to))
			if got := reached(); !slices.Equal(got, step.want) || m.Applied() != step.value {
				t.Errorf("applied entry %d: %v, at %d; want %v, at %d",
					step.to, got, m.Applied(), step.want, step.value)
			}
		}

		require.NoError(t, m.waitApplied(ctx, 7))
		cancel(errCallerCanceled)
		if got := reached(); !slices.Equal(got, []uint64{109}) {
			t.Errorf("after the cancellation: got %v, want [109]", got)
		}
		require.NoError(t, m.waitApplied(ctx, 7)) // does not wait for an index that is reached
	})
}

// Backpressure pauses are too short to be mistaken for a hung leader, which applies nothing for
// four times HeartbeatTimeout.
func TestBackpressureIsShorterThanHangTimeout(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T) {
		for _, heartbeat := range []time.Duration{20 * time.Millisecond, 10 * time.Second} {
			const addr = "/ip4/10.0.0.1/tcp/9490"
			n := startedNode(t, context.Background(), addr, Options{
				InMemory:         true,
				Transport:        memnet.New().Host(addr),
				HeartbeatTimeout: heartbeat,
			})
			if pause := n.fsm.longestPause; pause <= 0 || pause > min(2*heartbeat, time.Second) {
				t.Errorf("pauses of %v with a HeartbeatTimeout of %v, want more than 0 and at most %v",
					pause, heartbeat, min(2*heartbeat, time.Second))
			}
		}
	})
}
