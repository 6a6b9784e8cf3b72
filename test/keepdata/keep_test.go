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

	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

var state = flag.String("keep", "", "write the data of a released `state`, such as 0.1.0, to testdata/released, for all later ones")

// TestKeep generates the data with the current sources, or with the released version that -keep
// names.
func TestKeep(t *testing.T) {
	dir := t.TempDir()
	if *state == "" {
		command, err := process.Binary()
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = process.RemoveBinary() }()
		if err := keep(t.Context(), command, dir); err != nil {
			t.Fatal(err)
		}
		return
	}
	i := slices.IndexFunc(released.States, func(s released.State) bool { return s.Name == *state })
	if i < 0 {
		t.Fatalf("%s is not in released.States", *state)
	}
	target := filepath.Join("..", "..", "testdata", "released", *state)
	if _, err := os.Stat(target); err == nil {
		t.Fatalf("%s exists: what was kept is never written again", target)
	}
	sources, programs := released.Sources(t, released.States[i]), t.TempDir()
	command, keepdata := filepath.Join(programs, "skiff"), filepath.Join(programs, "keepdata")
	if err := errors.Join(process.BuildWithin(sources, "", command), process.BuildWithin(sources, "../keepdata", keepdata)); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(keepdata, command, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, store := range []string{"wal", "bolt"} {
		if err := errors.Join(compress(filepath.Join(dir, store)), os.RemoveAll(filepath.Join(dir, store))); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.CopyFS(target, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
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
