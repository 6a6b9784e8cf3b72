package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Between BeginRecovery and EndRecovery, nodes cannot start, and the plan can be read to complete
// the recovery.
func TestRecovery(t *testing.T) {
	path := filepath.Join(t.TempDir(), "node")
	d := mustOpen(t, path, addressA)
	before := d.Identity()
	require.NoError(t, errors.Join(
		d.SetClusterID("ab"),
		d.Update(func(i *Identity) { i.AdmittedTerm, i.AdmittedIndex, i.Diverged = 3, 10, 9 }),
	))
	mustClose(t, d)

	want := Recovery{
		ClusterID:    "cd",
		Index:        12,
		Term:         5,
		OldClusterID: "ab",
		Members:      []string{addressA, addressB},
		LastTerm:     4,
		Applied:      9,
		Unapplied:    2,
	}
	d = mustOpenExisting(t, path)
	require.NoError(t, d.Update(func(id *Identity) { id.BeginRecovery(want) }))
	mustClose(t, d)
	if _, err := Open(path, addressA, "bolt"); !errors.Is(err, ErrRecovering) || !strings.Contains(err.Error(), path) {
		t.Fatalf("Open: %v, want ErrRecovering", err)
	}

	d = mustOpenExisting(t, path)
	pending := d.Identity()
	if pending.Recovery == nil || !reflect.DeepEqual(*pending.Recovery, want) {
		t.Errorf("the pending recovery is %+v, want %+v", pending.Recovery, want)
	}
	if pending.ClusterID != "ab" || pending.AdmittedIndex != 10 {
		t.Errorf("during the recovery, the identity is %+v, want the old cluster id ab and AdmittedIndex 10", pending)
	}

	for range 2 {
		require.NoError(t, d.Update((*Identity).EndRecovery))
	}
	mustClose(t, d)
	after := before
	after.ClusterID, after.RecoveredFrom, after.Untried = "cd", "ab", true
	if got := mustOpen(t, path, addressA).Identity(); got != after {
		t.Errorf("identity %+v, want %+v", got, after)
	}
}

func mustOpenExisting(t *testing.T, path string) *Dir {
	t.Helper()
	d, err := OpenExisting(path)
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func TestOpenExisting(t *testing.T) {
	empty := t.TempDir()
	for _, path := range []string{empty, filepath.Join(empty, "missing")} {
		if _, err := OpenExisting(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("OpenExisting(%s): %v, want that it does not exist", path, err)
		}
	}
	if entries, err := os.ReadDir(empty); err != nil || len(entries) > 0 {
		t.Errorf("it made %v, %v, want no entries", entries, err)
	}

	path := t.TempDir()
	d := mustOpen(t, path, addressA)
	if _, err := OpenExisting(path); !errors.As(err, new(*InUseError)) {
		t.Errorf("of an open directory: %v, want an InUseError", err)
	}
	mustClose(t, d)
	d = mustOpenExisting(t, path)
	wantInUse(t, path, readHolder(filepath.Join(path, lockName)))
	mustClose(t, d)
	if err := d.Update(func(id *Identity) {
		id.BeginRecovery(Recovery{ClusterID: "ab", Index: 1, Term: 1})
	}); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("BeginRecovery after Close: %v, want fs.ErrClosed", err)
	}

	writeFile(t, filepath.Join(path, identityName), "{}")
	if _, err := OpenExisting(path); !errors.As(err, new(*CorruptError)) {
		t.Errorf("of a damaged identity: %v, want a CorruptError", err)
	}
}

func TestIncompleteRecoveryIsDamage(t *testing.T) {
	path := t.TempDir()
	mustClose(t, mustOpen(t, path, addressA))
	d := mustOpenExisting(t, path)
	require.NoError(t, d.Update(func(id *Identity) { id.BeginRecovery(Recovery{ClusterID: "no hex", Index: 1, Term: 1}) }))
	mustClose(t, d)
	if _, err := OpenExisting(path); !errors.As(err, new(*CorruptError)) {
		t.Errorf("OpenExisting: %v, want a CorruptError", err)
	}
}
