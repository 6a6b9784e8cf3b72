package data_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// With raised limits, the commands write whatever the cluster accepts, including its own dump.
func TestNodeDecidesLimits(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.On(clitest.StartWithLimits(t, skiff.Limits{MaxKeySize: 1 << 20, MaxValueSize: 12 << 20}))
	key := strings.Repeat("k", 100<<10)
	value := strings.Repeat("\x00", 11<<20) // in a dump, longer than the default of --max-line
	patience := "--timeout=" + clitest.Timeout.String()
	c.With(value).OK(t, "put", key, "-", patience)

	dump := filepath.Join(t.TempDir(), "dump")
	c.OK(t, "dump", dump, patience)
	c.OK(t, "del", key)
	c.OK(t, "load", dump, patience)
	if got := c.OK(t, "get", key, "-o", "raw", patience); got != value {
		t.Errorf("after the load, the value has %d bytes, want %d", len(got), len(value))
	}

	dir := t.TempDir()
	db, err := leveldb.OpenFile(dir, nil)
	require.NoError(t, err)
	require.NoError(t, db.Put([]byte(key), nil, nil))
	require.NoError(t, db.Close())
	c.OK(t, "load", "--leveldb", dir, patience)
}

// A refusal gives the node's limits, and names each setting that must change.
func TestRefusalNamesSettings(t *testing.T) {
	t.Parallel()
	c := clitest.On(clitest.StartWithLimits(t, skiff.Limits{MaxValueSize: 2000, MaxBatchSize: 3000}))
	r := c.Run(t, "put", "k", strings.Repeat("v", 4000))

	for _, want := range []string{
		"the limit is 2000", "the limit is 3000",
		"--max-value-size", "SKIFF_MAX_VALUE_SIZE", "SKIFF_MAX_BATCH_SIZE",
		"was not applied",
	} {
		if r.Code != 1 || !strings.Contains(r.Stderr, want) || strings.Contains(r.Stderr, "MaxKeySize") {
			t.Errorf("got exit code %d and %q, want 1 and %q, without MaxKeySize", r.Code, r.Stderr, want)
		}
	}
}

func TestClusterWithLowLimitsLoadsItsOwnBackup(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.On(clitest.StartWithLimits(t, skiff.Limits{MaxKeySize: 1000, MaxValueSize: 2000, MaxBatchSize: 8000, MaxReadSet: 2000}))
	var records strings.Builder
	for i := range 300 {
		fmt.Fprintf(&records, "k%d\t\n", i)
	}
	for i := range 20 {
		fmt.Fprintf(&records, "key%0500d\t\nkv%d\t%01500d\n", i, i, i)
	}
	c.With(records.String()).OK(t, "load", "-", "--format", "tsv")
	r := c.With(records.String()).Run(t, "load", "-", "--format", "tsv", "--batch-bytes", "64MiB")
	if want := "exceeds the cluster's limit of 8000 bytes"; r.Code != 2 || !strings.Contains(r.Stderr, want) {
		t.Errorf("got %+v, want exit code 2 and %q", r, want)
	}
	backup, want := filepath.Join(t.TempDir(), "backup"), c.OK(t, "scan")
	c.OK(t, "backup", backup)
	for _, flags := range [][]string{nil, {"--if-absent"}, {"--if-absent", "--ttl", "1h"}} {
		c.OK(t, "del", "--prefix", "k")
		c.OK(t, append([]string{"load", backup}, flags...)...)
		if got := c.OK(t, "scan"); got != want {
			t.Errorf("%q: the cluster has %d bytes, want %d", flags, len(got), len(want))
		}
	}
}
