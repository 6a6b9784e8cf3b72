package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// dirRootAt returns the Root at a path.
func dirRootAt(t *testing.T, path string) Root {
	t.Helper()
	root, err := NewDirRoot(path)
	require.NoError(t, err)
	return root
}

// names returns the names in a directory.
func names(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	list := []string{}
	for _, e := range entries {
		list = append(list, e.Name())
	}
	return list
}

// An interrupted snapshot transfer can leave stores that are not current. OpenCurrent removes them,
// and nothing else.
func TestOpenCurrentRemovesUnfinishedTransfer(t *testing.T) {
	root := filepath.Join(t.TempDir(), "a", "state")
	s, err := OpenCurrent(dirRootAt(t, root), nil)
	require.NoError(t, err)
	var b Batch
	b.Put([]byte("k"), []byte("v"), 1)
	require.NoError(t, s.Write(&b))
	require.NoError(t, s.Close())
	want := names(t, root)
	require.NoError(t, os.Mkdir(filepath.Join(root, "state-left"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(root, "state-left", "000001.log"), nil, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(root, "other"), nil, 0o600))
	s, err = OpenCurrent(dirRootAt(t, root), nil)
	require.NoError(t, err)
	defer s.Close()
	if got := list(t, s.NewIterator(nil, nil)); !slices.Equal(got, []string{"k=v@1"}) {
		t.Errorf("the state is %q, want only k=v@1", got)
	}
	if got := names(t, root); !slices.Equal(slices.Sorted(slices.Values(append(want, "other"))), got) {
		t.Errorf("there are %q, want %q and \"other\"", got, want)
	}
}

// A CURRENT file that no crash could have left is corruption, and nothing is removed.
func TestOpenCurrentRefusesInvalidPointer(t *testing.T) {
	for _, current := range []string{
		"", "\n", "state", "other", "../state-a", "state-a/..", "state-a/../../x", "/state-a", "state-gone", "missing file",
	} {
		for _, states := range [][]string{nil, {"state-a"}} {
			if states == nil && (current == "state-gone" || current == "missing file") {
				continue // a first start, see below
			}

			root := t.TempDir()
			for _, state := range states {
				require.NoError(t, os.Mkdir(filepath.Join(root, state), 0o700))
			}
			if current != "missing file" {
				require.NoError(t, os.WriteFile(filepath.Join(root, CurrentFile), []byte(current), 0o600))
			}
			before := names(t, root)

			if s, err := OpenCurrent(dirRootAt(t, root), nil); !errors.Is(err, ErrCorrupt) {
				t.Errorf("%q beside %q: got %v, want ErrCorrupt", current, states, err)
				if s != nil {
					require.NoError(t, s.Close())
				}
			}
			if got := names(t, root); !slices.Equal(got, before) {
				t.Errorf("%q beside %q: then there are %q, want %q", current, states, got, before)
			}
		}
	}
}

// A first start may be interrupted after CURRENT was written, but before the store was created.
func TestOpenCurrentAfterInterruptedFirstStart(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(root, CurrentFile), []byte("state-a\n"), 0o600))
	s, err := OpenCurrent(dirRootAt(t, root), nil)
	require.NoError(t, err)
	defer s.Close()
	if got := names(t, root); !slices.Equal(got, []string{CurrentFile, "state-a"}) {
		t.Errorf("there are %q, want only %s and state-a", got, CurrentFile)
	}
}
