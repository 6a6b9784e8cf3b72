package data_test

import (
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// TestDumpsOfReleasedStates loads dumps that released versions of Skiff wrote.
func TestDumpsOfReleasedStates(t *testing.T) {
	t.Parallel()
	dumps, err := filepath.Glob("../../../../testdata/released/*/*.jsonl.gz")
	if err != nil || len(dumps) == 0 {
		t.Fatalf("no dumps: %v", err)
	}
	for _, dump := range dumps {
		t.Run(filepath.Base(filepath.Dir(dump))+"/"+filepath.Base(dump), func(t *testing.T) {
			t.Parallel()
			c := clitest.Single(t)
			c.OK(t, "load", dump, "--new-versions")
			want := strings.Split(unzip(t, dump), "\n")
			got := strings.Split(c.OK(t, "dump"), "\n")
			// Skip the header and the trailer.
			if records := func(lines []string) string { return strings.Join(lines[1:len(lines)-2], "\n") }; records(got) != records(want) {
				t.Errorf("a dump of this release is restored with other records: %d lines, want %d", len(got), len(want))
			}
		})
	}
}

func unzip(t *testing.T, file string) string {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(z)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return string(text)
}
