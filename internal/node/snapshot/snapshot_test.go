package snapshot

import (
	"bytes"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestRestoreReplacesState(t *testing.T) {
	for _, kind := range []string{"memory", "disk"} {
		t.Run(kind, func(t *testing.T) {
			dir := ""
			if kind == "disk" {
				dir = filepath.Join(t.TempDir(), "state")
			}
			from, to := sender(t, 9), newNode(t, dir)
			from.apply(t, statemachine.Entry{Index: 10, Term: 1, Data: command.EncodeInit(bytes.Repeat([]byte("i"), 16))})
			to.apply(t, history(1, 4)...)
			want := to.checksum(t)

			// Views of the old state stay valid.
			snap, err := to.state().Snapshot()
			require.NoError(t, err)
			it := to.state().NewIterator(nil, nil)
			if !it.First() {
				t.Fatal(it.Error())
			}
			before := to.states(t)

			token := send(t, from, to)
			if to.checksum(t) != want {
				t.Error("the state has changed before it is replaced")
			}
			if m, err := to.state().Marker(); err != nil || m.Index != 0 {
				t.Errorf("before the state is replaced the marker is %+v, %v, want index 0", m, err)
			}
			require.NoError(t, to.restore(token))

			if to.checksum(t) != from.checksum(t) {
				t.Error("the checksums of the sender and the receiver differ")
			}
			if to.applied() != 10 {
				t.Errorf("applied %d, want the sender's 10", to.applied())
			}
			if !slices.Equal(to.clusters, []string{strings.Repeat("i", 16)}) {
				t.Errorf("cluster ids %q were reported, want only the sender's", to.clusters)
			}

			m, err := to.state().Marker()
			if err != nil || m.Position != (storage.Position{Index: 10, Term: 1}) {
				t.Errorf("the marker is %+v, %v, want index 10 of term 1", m, err)
			}
			if m.Configuration.Index != 1 || string(m.Configuration.Data) != "a" {
				t.Errorf(`the marker's configuration is %q at index %d, want "a" at index 1`,
					m.Configuration.Data, m.Configuration.Index)
			}

			// The session of entry 2 is in the new state: its commands are not applied again.
			repeated := to.apply(t, statemachine.Entry{Index: 11, Term: 1, Data: put(9, "again")})[0]
			if o := repeated.Outcomes; len(o) != 1 || o[0].First != 9 || o[0].Index != 9 {
				t.Errorf("a repeated command gives %+v, want 1 outcome, with First and Index 9", repeated)
			}

			if v, version, err := snap.Get([]byte("04"), nil); string(v) != "value" || version != 4 || err != nil {
				t.Errorf(`the old view has %q@%d, %v, want "value"@4`, v, version, err)
			}
			if has, err := snap.Has([]byte("05"), nil); has || err != nil {
				t.Errorf("the old view has a new key: %v, %v", has, err)
			}
			snap.Release()
			if !it.Next() || string(it.Key()) != "04" || it.Next() {
				t.Errorf(`the old iterator is on %q, %v, want "04" as its next and last key`, it.Key(), it.Error())
			}
			if kind == "disk" {
				if states := to.states(t); len(states) != 2 {
					t.Errorf("while a view is open there are %q, want 2 states: the old and the new one", states)
				}
			}
			it.Release()
			if states := to.states(t); kind == "disk" && (len(states) != 1 || states[0] == before[0]) {
				t.Errorf("after the last release there are %q, want 1 state, other than the first of %q", states, before)
			}

			if kind == "disk" { // the new state survives a restart
				sum := to.checksum(t)
				require.NoError(t, to.state().Close())
				again := newNode(t, dir)
				if again.checksum(t) != sum || again.applied() != 11 {
					t.Errorf("after a restart: applied %d, want 11 and an unchanged checksum", again.applied())
				}
			}
		})
	}
}

func TestRestoreRequiresLatestToken(t *testing.T) {
	to := newNode(t, filepath.Join(t.TempDir(), "state"))
	to.apply(t, history(1, 3)...)
	sum := to.checksum(t)
	refused := func(name string, token []byte) {
		t.Helper()
		if err := to.restore(token); err == nil {
			t.Fatalf("%s is accepted", name)
		}
		if to.checksum(t) != sum || to.applied() != 3 {
			t.Fatalf("%s changed the state: applied %d, want 3 and an unchanged checksum", name, to.applied())
		}
	}

	refused("a token without a state", []byte("token"))
	refused("an empty token without a state", nil)

	first := send(t, sender(t, 5), to)
	refused("an empty token", nil)
	refused("a wrong token", bytes.Repeat([]byte("0"), len(first)))
	refused("a token with something after it", append(slices.Clone(first), '0'))
	refused("a long token", bytes.Repeat([]byte("0"), 1000))

	second := send(t, sender(t, 6), to)
	if states := to.states(t); len(states) != 2 {
		t.Errorf("there are %q, want the current state and the latest received", states)
	}
	refused("the token of an earlier state", first)

	require.NoError(t, to.restore(second))
	if to.applied() != 6 {
		t.Errorf("applied %d, want the latest state's 6", to.applied())
	}

	if err := to.restore(second); err == nil {
		t.Error("a token is accepted twice")
	}
	if states := to.states(t); len(states) != 1 {
		t.Errorf("there are %q, want only the current state", states)
	}
}

// A state that is older than the current state is rejected: raft has already delivered the entries
// in between, and would not apply them again.
func TestRestoreOfOlderStateIsRefused(t *testing.T) {
	to := newNode(t, filepath.Join(t.TempDir(), "state"))
	to.apply(t, history(1, 8)...)
	sum := to.checksum(t)
	if err := to.restore(send(t, sender(t, 6), to)); err == nil {
		t.Error("an older state is accepted")
	}
	if to.checksum(t) != sum || len(to.failures) > 0 || len(to.states(t)) != 1 {
		t.Errorf("got the failures %v and the states %q, want no failure, and 1 state with an unchanged checksum",
			to.failures, to.states(t))
	}
	// The same state, or a newer state, is accepted.
	require.NoError(t, to.restore(send(t, sender(t, 8), to)))
	require.NoError(t, to.restore(send(t, sender(t, 9), to)))
}

// If a received store cannot be adopted, the node stops, because that store is already current on
// disk.
func TestFailedRestoreStopsStateMachine(t *testing.T) {
	for name, spoil := range map[string]func(*node, *receivedState){
		"the cluster id cannot be kept": func(to *node, _ *receivedState) { to.onCluster = errors.New("bad disk") },
		"a session is damaged": func(_ *node, next *receivedState) {
			var b storage.Batch
			b.SetSession(2, []byte{0xc1})
			_ = next.store.Write(&b)
		},
		"the log is ahead of it": func(to *node, _ *receivedState) {
			_ = to.config.Log.StoreLogs([]*raft.Log{{Index: 100, Term: 1}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			from, to := sender(t, 6), newNode(t, filepath.Join(t.TempDir(), "state"))
			from.apply(t, statemachine.Entry{Index: 7, Term: 1, Data: command.EncodeInit(make([]byte, 16))})
			token := send(t, from, to)
			next, old := to.received, to.state()
			spoil(to, next)

			if err := to.restore(token); err == nil {
				t.Error("no error")
			}
			if len(to.failures) != 1 {
				t.Errorf("reported failures %v, want 1", to.failures)
			}
			if to.config.Log.AtBase(7, 1) {
				t.Error("the log says that the entries before are in the state")
			}

			unused := next.store
			if to.state() == unused {
				unused = old
			}
			if _, _, err := unused.Get(nil, nil); err != leveldb.ErrClosed {
				t.Errorf("a read of the unused state: got %v, want ErrClosed", err)
			}
		})
	}
}

// Close also closes a replaced store that still has an open view. The view then returns ErrClosed,
// and no open file or lock remains.
func TestCloseClosesReplacedState(t *testing.T) {
	to := newNode(t, filepath.Join(t.TempDir(), "state"))
	to.apply(t, history(1, 4)...)
	old := to.state()
	snap, err := old.Snapshot()
	require.NoError(t, err)
	require.NoError(t, to.restore(send(t, sender(t, 9), to)))
	if _, _, err := snap.Get([]byte("04"), nil); err != nil {
		t.Fatalf("before the node closes: %v", err)
	}
	if states := to.states(t); len(states) != 2 {
		t.Fatalf("while the view is open there are %q, want 2 states: the old and the new one", states)
	}

	require.NoError(t, to.Close())
	require.NoError(t, to.state().Close())
	if !old.Closed() {
		t.Error("the replaced state is open")
	}
	if _, _, err := snap.Get([]byte("04"), nil); err != leveldb.ErrClosed {
		t.Errorf("the view answers with %v, want ErrClosed", err)
	}
	snap.Release()
	for _, name := range to.states(t) { // the closed node holds no lock on the remaining stores
		s, err := storage.Open(rootAt(t, to.dir), name, nil)
		require.NoError(t, err)
		require.NoError(t, s.Close())
	}
}

// A copy for a repair may claim a later position only if the entries up to there have no effect, and
// can no longer be replaced.
func TestSkipNoOps(t *testing.T) {
	n := newNode(t, "")
	types := []raft.LogType{
		1: raft.LogCommand, 2: raft.LogNoop, 3: raft.LogBarrier, 4: raft.LogCommand,
		5: raft.LogNoop, 6: raft.LogConfiguration, 7: raft.LogNoop, 8: raft.LogNoop,
	}
	for i := uint64(1); i < uint64(len(types)); i++ {
		require.NoError(t, n.config.Log.StoreLog(&raft.Log{Index: i, Term: i, Type: types[i]}))
	}

	for _, test := range []struct {
		stopsAt               string
		from, committed, want uint64
	}{
		{stopsAt: "a command", from: 1, committed: 8, want: 3},
		{stopsAt: "a configuration", from: 4, committed: 8, want: 5},
		{stopsAt: "an entry that is not committed", from: 6, committed: 7, want: 7},
		{stopsAt: "a missing entry", from: 6, committed: 20, want: 8},
		{stopsAt: "once", from: 6, committed: 0, want: 6},
	} {
		got := n.skipNoOps(storage.Position{Index: test.from, Term: test.from}, test.committed)
		if want := (storage.Position{Index: test.want, Term: test.want}); got != want {
			t.Errorf("stops at %s: got %+v, want %+v", test.stopsAt, got, want)
		}
	}
}
