package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestUsedDirMatches(t *testing.T) {
	identity := func(cluster string, start uint64, nonce string) datadir.Identity {
		return datadir.Identity{ClusterID: cluster, Start: start, StartNonce: nonce}
	}
	for _, test := range []struct {
		name        string
		found       datadir.Identity
		laterStarts uint64
		want        bool
	}{
		{"unchanged", identity("c", 5, "own"), 0, true},
		{"a failed start has recorded nothing", identity("c", 5, "own"), 1, true},
		{"a failed start has recorded itself", identity("c", 6, "next"), 1, true},
		{"an older copy", identity("c", 4, "old"), 1, false},
		{"a copy that was started as often", identity("c", 5, "other"), 1, false},
		{"a copy that was started more often", identity("c", 6, "other"), 0, false},
		{"recovered meanwhile", identity("d", 5, "own"), 0, false},
	} {
		used := usedDir{identity: identity("c", 5, "own"), laterStarts: test.laterStarts}
		if got := used.matches(test.found); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}

// The directory changes between checkDir and the start of the node.
func TestStartAcceptsOnlyTheUsedDirectory(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		dir, older, away := c.DirOf(0), filepath.Join(c.Dir, "older"), filepath.Join(c.Dir, "away")
		s := nodeServer{options: skiff.Options{Dir: dir}, used: new(usedDir)}
		start := func(with string, want error) {
			t.Helper()
			node := c.NewNode(0)
			defer node.Stop(t.Context())
			if err := s.startNode(t.Context(), node); !errors.Is(err, want) {
				t.Fatalf("with %s: got %v, want %v", with, err, want)
			}
		}
		start("a new directory", nil)
		require.NoError(t, os.CopyFS(older, os.DirFS(dir)))
		start("the same directory", nil)

		require.NoError(t, os.Rename(dir, away))
		start("no directory", datadir.ErrGone)
		require.NoError(t, os.Mkdir(dir, 0o700))
		start("a bare mount point", datadir.ErrGone)
		require.NoError(t, errors.Join(os.Remove(dir), os.Rename(older, dir))) // fails unless it is empty
		start("an older copy", datadir.ErrGone)

		require.NoError(t, errors.Join(os.RemoveAll(dir), os.Rename(away, dir)))
		start("the directory back in place", nil)
	})
}
