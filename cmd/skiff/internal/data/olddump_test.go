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
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestDumpsOfReleasedStates loads dumps that released versions of Skiff wrote.
func TestDumpsOfReleasedStates(t *testing.T) {
	t.Parallel()
	dumps, err := filepath.Glob("../../../../internal/testing/clustertest/released/testdata/released/*/*.jsonl.gz")
	if err != nil || len(dumps) == 0 {
		t.Fatalf("no dumps: %v", err)
	}
	for _, dump := range testmode.Sample(dumps[:1], dumps) {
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
	require.NoError(t, err)
	z, err := gzip.NewReader(f)
	require.NoError(t, err)
	text, err := io.ReadAll(z)
	require.NoError(t, errors.Join(err, f.Close()))
	return string(text)
}
