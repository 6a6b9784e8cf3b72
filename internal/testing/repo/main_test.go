// Package repo_test checks the repository as a whole: the code blocks and links in the docs, doc
// comments, import layers, linked modules and NOTICE. Each test calls enterRepository, and its paths
// are relative to the repository's root.
package repo_test

import (
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

// enterRepository changes to the repository's root, and makes the test's cached result depend on all
// files there. The go command sees only what the test process itself opens during m.Run: it would
// miss a Chdir in TestMain, and the files that go list or bash reads.
func enterRepository(t *testing.T) {
	t.Chdir(golden.Path("."))
	require.NoError(t, filepath.WalkDir(".", func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && entry.Name() == ".git" {
			return fs.SkipDir
		}
		return err
	}))
}
