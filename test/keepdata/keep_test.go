package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// keptData has a folder for each released state. The path is relative to the repository.
const keptData = "internal/testing/clustertest/released/testdata/released"

var state = flag.String("keep", "", "write the data of a released `state`, such as 0.1.0, to "+keptData+", for all later ones")

// TestKeep generates the data with the current sources, or with the released version that -keep
// names.
func TestKeep(t *testing.T) {
	dir := t.TempDir()
	if *state == "" {
		command, err := process.Binary()
		require.NoError(t, err)
		defer func() { _ = process.RemoveBinary() }()
		require.NoError(t, keep(t.Context(), command, dir))
		return
	}

	i := slices.IndexFunc(released.States, func(s released.State) bool { return s.Name == *state })
	if i < 0 {
		t.Fatalf("%s is not in released.States", *state)
	}
	target := filepath.Join("..", "..", keptData, *state)
	if _, err := os.Stat(target); err == nil {
		t.Fatalf("%s exists: what was kept is never written again", target)
	}

	sources, programs := released.Sources(t, released.States[i]), t.TempDir()
	command, keepdata := filepath.Join(programs, "skiff"), filepath.Join(programs, "keepdata")
	require.NoError(t, errors.Join(process.BuildWithin(sources, "", command), process.BuildWithin(sources, "../keepdata", keepdata)))
	if out, err := exec.Command(keepdata, command, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	for _, store := range []string{"wal", "bolt"} {
		require.NoError(t, errors.Join(compress(filepath.Join(dir, store)), os.RemoveAll(filepath.Join(dir, store))))
	}
	require.NoError(t, os.CopyFS(target, os.DirFS(dir)))
}

// compress writes the content of a directory to an archive next to it.
func compress(dir string) error {
	f, err := os.Create(dir + ".tar.gz")
	if err != nil {
		return err
	}
	z := gzip.NewWriter(f)
	w := tar.NewWriter(z)
	return errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), z.Close(), f.Close())
}
