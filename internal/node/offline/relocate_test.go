package offline

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const from, to = "/ip4/127.0.0.1/tcp/19490", "/ip4/127.0.0.1/tcp/19491"

var clusterID = wire.ClusterID{1, 2, 3}

// newDir creates the data directory of a cluster's only member. Its log has five entries, of which
// the first two are applied.
func newDir(t *testing.T) string {
	t.Helper()
	path := t.TempDir()
	v, err := disk.Directory(path).Open(from, string(raftlog.Bolt))
	require.NoError(t, err)
	require.NoError(t, v.SetClusterID(clusterID.String()))
	configuration := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: from, Address: from}}})

	log, err := raftlog.Open(v.Raft, raftlog.Config{})
	require.NoError(t, err)
	require.NoError(t, log.SetTerm(1))
	require.NoError(t, log.SetVote(1, []byte(from)))
	require.NoError(t, log.StoreLogs([]*raft.Log{
		{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: configuration},
		{Index: 2, Term: 1, Data: command.EncodeInit(clusterID[:])},
		{Index: 3, Term: 1, Data: command.EncodeAdmit(from, make([]byte, 16))},
		{Index: 4, Term: 1, Type: raft.LogNoop},
		{Index: 5, Term: 1, Data: command.EncodeLocation(from, command.Location{Zone: "b"})},
	}))

	root, err := v.State()
	require.NoError(t, err)
	store, err := storage.OpenCurrent(root, nil)
	require.NoError(t, err)
	var b storage.Batch
	b.Put([]byte("k"), []byte("v"), 2)
	b.SetClusterID(clusterID[:])
	require.NoError(t, b.SetApplied(at(2, 1)))
	require.NoError(t, b.SetConfiguration(storage.Configuration{Index: 1, Data: configuration}))
	require.NoError(t, b.SetLocation(from, storage.Location{Zone: "a", Standby: true}))
	require.NoError(t, store.Write(&b))
	require.NoError(t, errors.Join(store.Close(), log.Close(), v.Close()))
	return path
}

// contents lists the cluster's information in a data directory, one item per string.
func contents(t *testing.T, path string) (list []string) {
	t.Helper()
	d, err := disk.OpenStopped(path)
	require.NoError(t, err)
	defer d.Close()
	list = append(list, d.Identity().Address, d.Identity().ClusterID)

	log, err := raftlog.Open(d.Raft, raftlog.Config{})
	require.NoError(t, err)
	defer log.Close()
	_, candidate, err := log.Vote()
	require.NoError(t, err)
	list = append(list, "vote for "+string(candidate))
	require.NoError(t, eachEntry(log, func(l *raft.Log) error {
		list = append(list, fmt.Sprintf("%d %d %v %q", l.Index, l.Term, l.Type, l.Data))
		return nil
	}))

	root, err := d.State()
	require.NoError(t, err)
	store, err := storage.OpenCurrent(root, nil)
	require.NoError(t, err)
	defer store.Close()
	value, version, err := store.Get([]byte("k"), nil)
	require.NoError(t, err)
	id, err := store.ClusterID()
	require.NoError(t, err)
	c, err := store.Configuration()
	require.NoError(t, err)
	require.NoError(t, store.Locations(func(address string, l storage.Location) {
		list = append(list, fmt.Sprintf("%s in %+v", address, l))
	}))
	return append(list, fmt.Sprintf("k is %s@%d in cluster %x of %q", value, version, id, c.Data))
}

// A relocation that is interrupted between any two steps is completed by running it again. Until
// then no node starts.
func TestInterruptedRelocation(t *testing.T) {
	testmode.OnlyFull(t)
	whole := newDir(t)
	before := contents(t, whole)

	done, err := Relocate(t.Context(), whole, Moves{from: to})
	require.NoError(t, err)
	if done.Address != to || !slices.Equal(done.Members, []string{to}) {
		t.Fatalf("got %+v, want %s as the address and the only member", done, to)
	}
	if done.ClusterID == clusterID.String() {
		t.Fatalf("got the old cluster ID %s, want a new one", done.ClusterID)
	}
	want := contents(t, whole)
	for _, line := range want {
		if bytes.Contains([]byte(line), []byte(from)) {
			t.Errorf("the old address is in %s", line)
		}
	}

	interrupted := errors.New("interrupted")
	for steps := 0; ; steps++ {
		dir := newDir(t)
		d, err := disk.OpenStopped(dir)
		require.NoError(t, err)
		left := steps
		r := &relocation{dir: d, moves: Moves{from: to}, interrupt: func() error {
			if left--; left < 0 {
				return interrupted
			}
			return nil
		}}

		_, err = r.run(t.Context())
		require.NoError(t, d.Close())
		if err == nil {
			if steps < 5 {
				t.Errorf("the relocation has %d steps, want at least 5", steps)
			}
			break
		}
		if !errors.Is(err, interrupted) {
			t.Fatalf("after %d steps: got %v, want the injected interruption", steps, err)
		}

		for _, address := range []string{from, to} {
			if _, err := datadir.Open(dir, address, ""); !errors.Is(err, errs.ErrRecovering) && !errors.Is(err, errs.ErrMismatch) {
				t.Errorf("after %d steps, a start at %s: got %v, want ErrRecovering or ErrMismatch", steps, address, err)
			}
		}
		if r, err := Check(t.Context(), dir); err != nil || len(r.Problems) != 1 || !r.Problems[0].Recovering {
			t.Errorf("after %d steps, check: got %+v, %v, want 1 problem, with Recovering set", steps, r.Problems, err)
		}
		if _, err := Relocate(t.Context(), dir, Moves{to: from}); !errors.Is(err, datadir.ErrRelocating) {
			t.Errorf("after %d steps, other moves: got %v, want ErrRelocating", steps, err)
		}

		again, err := Relocate(t.Context(), dir, Moves{from: to})
		if err != nil || again.Address != to || again.ClusterID != done.ClusterID {
			t.Fatalf("after %d steps: got %+v, %v, want the address %s in cluster %s",
				steps, again, err, to, done.ClusterID)
		}
		if got := contents(t, dir); !slices.Equal(got, want) {
			t.Errorf("after %d steps there is %q, want %q", steps, got, want)
		}
	}

	// The reverse moves undo the relocation.
	_, err = Relocate(t.Context(), whole, Moves{to: from})
	require.NoError(t, err)
	if got := contents(t, whole); !slices.Equal(got, before) {
		t.Errorf("after the reverse moves: got %q, want %q", got, before)
	}
}
