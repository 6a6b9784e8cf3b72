package membership

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// An admission takes effect once it is in the log, and lasts until another leader overwrites the
// entry.
func TestFenceObservesLog(t *testing.T) {
	const a, b = "/ip4/10.0.0.1/tcp/9490", "/ip4/10.0.0.2/tcp/9490"
	admission := func(index, term uint64, address string, incarnation byte) *raft.Log {
		return &raft.Log{Index: index, Term: term, Data: command.EncodeAdmit(address, []byte{15: incarnation})}
	}
	cuts := 0
	store, f := raft.NewInmemStore(), NewFence(func() { cuts++ })
	l := logOver(t, store, raftlog.Config{Retention: raftlog.Retention{Entries: 1, Bytes: 1 << 30, Grown: 1 << 30}, Observer: f})

	wantLatest := func(address string, index uint64) {
		t.Helper()
		if got, known := f.latest(address); known != (index != 0) || got.Index != index {
			t.Errorf("%s: entry %d counts, want %d", address, got.Index, index)
		}
	}

	require.NoError(t, l.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Data: command.EncodeRegister(command.Proof{})}, admission(2, 1, a, 1)}))
	require.NoError(t, l.StoreLog(admission(3, 1, b, 1)))
	require.NoError(t, l.StoreLog(admission(4, 2, a, 2)))
	wantLatest(a, 4)
	wantLatest(b, 3)
	if cuts != 3 {
		t.Errorf("connections were cut %d times, want 3", cuts)
	}

	require.NoError(t, l.DeleteRange(4, 4)) // truncated by another leader
	wantLatest(a, 2)

	require.NoError(t, l.DeleteRange(1, 2)) // compacted: the admission has been applied
	wantLatest(a, 0)
	wantLatest(b, 3)

	again := NewFence(func() {})
	require.NoError(t, logOver(t, store, raftlog.Config{Observer: again}).Replay(2))
	if got, known := again.latest(b); !known || got.Index != 3 || got.Term != 1 {
		t.Errorf("replayed from the log: got %+v, known: %v; want a known admission at index 3 of term 1", got, known)
	}
}

// logOver returns a log on a store in memory.
func logOver(t *testing.T, store *raft.InmemStore, c raftlog.Config) *raftlog.Log {
	t.Helper()
	l, err := raftlog.Open(func() (*raftlog.Stores, error) {
		return &raftlog.Stores{Log: store, Stable: store, InMemory: true, Close: func() error { return nil }}, nil
	}, c)
	require.NoError(t, err)
	return l
}
