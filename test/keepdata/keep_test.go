package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"flag"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

const (
	repository = "../.."
	// checks is the package that opens the samples, and keptData has a folder for each release.
	checks   = "./internal/testing/clustertest/released"
	keptData = checks + "/testdata/released"
)

var (
	release   = flag.String("keep", "", "record the samples of a released `version`, such as 0.20.0, in "+keptData)
	onlyKinds = flag.String("kinds", "", "write only these `kinds` of data, separated by commas")
)

// TestKeep writes the samples with the current sources, and runs their checks. So a new kind of
// data is tested before its first release. With -keep, it uses the sources of a release, and
// records the samples if they pass.
func TestKeep(t *testing.T) {
	kinds := slices.Sorted(maps.Keys(generators))
	if *onlyKinds != "" {
		kinds = strings.Split(*onlyKinds, ",")
	}

	programs := t.TempDir()
	command, keepdata := filepath.Join(programs, "skiff"), filepath.Join(programs, "keepdata")
	if *release == "" {
		require.NoError(t, process.Build(repository, "./cmd/skiff", command))
		require.NoError(t, process.Build(".", ".", keepdata))
	} else {
		sources := sourcesOf(t, *release)
		require.NoError(t, process.BuildWithin(sources, "", command))
		require.NoError(t, process.BuildWithin(sources, generatorOf(t, kinds), keepdata))
	}

	work, root := t.TempDir(), t.TempDir()
	samples := filepath.Join(root, "new")
	for _, kind := range kinds {
		dir := filepath.Join(work, kind)
		run(t, keepdata, command, kind, dir)
		require.NoError(t, pack(kind, dir, samples))
	}

	// Some samples contain their original paths, and must pass without the files there.
	require.NoError(t, os.RemoveAll(work))
	run(t, "go", "test", "-C", repository, checks, "-count=1", "-run", "OfReleases$", "-releases", root)

	// CopyFS refuses to overwrite a file, and a recorded sample must never change.
	if *release != "" {
		require.NoError(t, os.CopyFS(filepath.Join(repository, keptData, *release), os.DirFS(samples)))
	}
}

func sourcesOf(t *testing.T, version string) string {
	i := slices.IndexFunc(released.States, func(s released.State) bool { return s.Name == version })
	if i < 0 {
		t.Fatalf("%s is not in released.States", version)
	}
	return released.Sources(t, released.States[i])
}

// generatorOf returns a directory with the sources of keepdata for these kinds only. The other
// generators may need API that a release does not have.
func generatorOf(t *testing.T, kinds []string) string {
	files := []string{"main.go"}
	for _, kind := range kinds {
		files = append(files, "kind_"+kind+".go")
	}

	dir := filepath.Join(t.TempDir(), "keepdata")
	require.NoError(t, os.Mkdir(dir, 0o755))
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, file), source, 0o644))
	}
	return dir
}

func run(t *testing.T, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// pack adds the sample in dir to the folder of a release. A sample is one archive, except for the
// kind "clusters": other tests and the docs read its files one by one.
func pack(kind, dir, folder string) error {
	if kind != "clusters" {
		return compress(dir, filepath.Join(folder, "samples", kind+".tar.gz"))
	}

	for _, store := range []string{"wal", "bolt"} {
		data := filepath.Join(dir, store)
		if err := errors.Join(compress(data, data+".tar.gz"), os.RemoveAll(data)); err != nil {
			return err
		}
	}
	return os.CopyFS(folder, os.DirFS(dir))
}

// compress writes the content of a directory to an archive.
func compress(dir, archive string) error {
	if err := os.MkdirAll(filepath.Dir(archive), 0o755); err != nil {
		return err
	}
	f, err := os.Create(archive)
	if err != nil {
		return err
	}

	z := gzip.NewWriter(f)
	w := tar.NewWriter(z)
	return errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), z.Close(), f.Close())
}
