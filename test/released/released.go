// Package released lists the released versions of Skiff, and extracts their sources from the
// repository's history. CONTRIBUTING.md has the rules of compatibility, and how to add a version.
package released

import (
	"archive/zip"
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// State is a released version of the repository.
type State struct {
	Name   string // its skiff.Version
	Commit string // the complete hash
}

// States lists all released versions, oldest first.
var States = []State{
	{Name: "0.1.0", Commit: "d00be4888853ef518fc21f4897738df61ce0b6a4"},
	{Name: "0.2.0", Commit: "a2438c364a982ff5836f6a703967f83583300314"},
	{Name: "0.3.0", Commit: "0fdecdd9fbcd78bbbabd1f3775a74e224a894022"},
	{Name: "0.4.0", Commit: "4856d47365871c290730071db96c6f9121813e71"},
	{Name: "0.5.0", Commit: "9621bd63e512bf7d650d5cdbe331ed73ef18f04f"},
	{Name: "0.6.0", Commit: "bca82c15caf89f164bf905dcad1f3ca0f59987d5"},
	{Name: "0.7.0", Commit: "6f7fe7ed76e230a3008365a03070fc200c2e167f"},
	{Name: "0.8.0", Commit: "eca1f1f1712f26a4a7cfa3c3c3015d54f3ce2082"},
	{Name: "0.9.0", Commit: "4901b43c6f46e440c84a939b9d9d24872c103443"},
	{Name: "0.10.0", Commit: "024238edd780804a77454d650010bd685cb8cd40"},
	{Name: "0.11.0", Commit: "485530f00dafffc55a33f776d350564832b170b8"},
	{Name: "0.12.0", Commit: "e8cd8c3ca860248f705070970731213ec3ab7049"},
	{Name: "0.13.0", Commit: "955c342c778994ac1dcdd013561ec22eef25eaa7"},
	{Name: "0.14.0", Commit: "bf010650c63ccf6de57a141bed0f18a79a0234cf"},
	{Name: "0.15.0", Commit: "adc8df38a0aa46fc11c0fda56d84bbdc4b65d423"},
	{Name: "0.16.0", Commit: "589bbda3a34a745ccf4cdabfa316b30e8834cd07"},
	{Name: "0.17.0", Commit: "d08b600d01fdae64b9687e58425fe9bd34def5a4"},
	{Name: "0.18.0", Commit: "6d9dc1f5fa46802728e955e958fa6eb38da8eb44"},
	{Name: "0.19.0", Commit: "e5d79229e04e61dfe6d58c65362417784d92f6d2"},
	{Name: "0.20.0", Commit: "71815d22ca9fbca896a310ea6c2955415d922ccc"},
}

// Supported is the only release whose programs, clients and nodes must work with this version.
var Supported = States[len(States)-1]

// Sources returns a temporary directory with the sources of s. Each test gets a different
// directory, so build with -trimpath, or Go's build cache will miss.
//
// The test fails if the clone does not have the commit.
func Sources(t testing.TB, s State) string {
	t.Helper()
	if out, err := exec.Command("git", "cat-file", "-e", s.Commit+"^{commit}").CombinedOutput(); err != nil {
		t.Fatalf("the sources of %s are not in this clone; `git fetch origin %s` gets them (%v: %s)",
			s.Name, s.Commit, err, bytes.TrimSpace(out))
	}
	dir := t.TempDir()
	archive := filepath.Join(dir, "sources.zip")
	// Git archives only what is below the working directory.
	git(t, "-C", git(t, "rev-parse", "--show-toplevel"), "archive", "-0" /* uncompressed */, "--output", archive, s.Commit)
	files, err := zip.OpenReader(archive)
	if err != nil {
		t.Fatalf("read the archive of %s: %v", s.Commit, err)
	}
	defer func() { _ = files.Close() }() // it was only read
	sources := filepath.Join(dir, "skiff")
	if err := os.CopyFS(sources, files); err != nil {
		t.Fatalf("unpack the sources of %s: %v", s.Commit, err)
	}
	return sources
}

// git runs a command of Git and returns its output.
func git(t testing.TB, args ...string) string {
	t.Helper()
	out, err := exec.Command("git", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("git %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}
