package data_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A dump contains no TTLs. Both commands say so, and "load --ttl" sets a TTL on all keys.
func TestDumpOfKeysWithTTL(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "session", "v", "--ttl", "1h")
	dump := filepath.Join(t.TempDir(), "dump")
	if r := c.Run(t, "dump", dump); r.Code != 0 || !strings.Contains(r.Stderr, "without TTLs") {
		t.Errorf("got %+v, want exit code 0 and %q in stderr", r, "without TTLs")
	}
	if r := c.Run(t, "load", dump); r.Code != 0 || !strings.Contains(r.Stderr, "keys that had a TTL never expire") {
		t.Errorf("got %+v, want exit code 0 and %q in stderr", r, "keys that had a TTL never expire")
	}
	if r := c.Run(t, "load", dump, "--ttl", "1s"); r.Code != 0 || strings.Contains(r.Stderr, "TTL") {
		t.Errorf("got %+v, want exit code 0 and no %q in stderr", r, "TTL")
	}
	clustertest.Until(t, "the end of the loaded key", func() bool { return c.Run(t, "get", "session").Code == 3 })
	if r := c.Run(t, "load", dump, "--ttl", "0s"); r.Code != 2 {
		t.Errorf("got %+v, want exit code 2", r)
	}
}

// Loading a directory without --leveldb fails with a hint. The exit code is the same as for any
// unreadable file.
func TestLoadDirectory(t *testing.T) {
	t.Parallel()
	if r := clitest.Single(t).Run(t, "load", t.TempDir()); r.Code != 1 || !strings.Contains(r.Stderr, "--leveldb") {
		t.Errorf("got %+v, want exit code 1 and %q in stderr", r, "--leveldb")
	}
}

// Spreadsheets write blank rows after a table. A dump can contain the empty key, as its first
// record.
func TestEmptyRowsOfTSV(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	table := filepath.Join(t.TempDir(), "table.tsv")
	for content, want := range map[string]string{"a\t1\n\t\n\t\n": "a\t1\n", "\t\na\t1\n": "\t\na\t1\n"} {
		require.NoError(t, os.WriteFile(table, []byte(content), 0o600))
		c.Run(t, "del", "")
		c.OK(t, "load", table)
		if got := c.OK(t, "scan"); got != want {
			t.Errorf("%q is loaded as %q, want %q", content, got, want)
		}
	}
}
