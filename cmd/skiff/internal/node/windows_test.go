package node_test

import (
	"errors"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// This test changes a global, so it is not parallel.
func TestWindowsRefusesOnlyWritersOfDataDirectories(t *testing.T) {
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	address, c := addresses[0], clitest.On(addresses...)
	dir, backup := t.TempDir(), filepath.Join(t.TempDir(), "backup")
	node := clitest.StartNode(t, address, skiff.Options{Dir: dir})
	c.OK(t, "backup", backup)
	require.NoError(t, node.Stop(t.Context()))

	datadir.GOOS = "windows"
	t.Cleanup(func() { datadir.GOOS = runtime.GOOS })
	const want = "not supported on Windows"
	node, err = skiff.New(address, skiff.Options{Dir: dir})
	require.NoError(t, err)
	if err := node.Start(t.Context()); !errors.Is(err, errors.ErrUnsupported) || !strings.Contains(err.Error(), want) {
		t.Errorf("Start: got %v, want %q", err, want)
	}
	for _, args := range [][]string{
		{"restore", backup, address, "--dir", filepath.Join(t.TempDir(), "restored")},
		{"recover", dir, "--as-single", "--yes"},
		{"relocate", dir, address + "=127.0.0.1:9490"},
	} {
		r := c.Run(t, args...)
		if headline, _, _ := strings.Cut(r.Stderr, "\n"); r.Code != 1 || !strings.Contains(headline, want) {
			t.Errorf("%s: got %+v, want %q", args[0], r, want)
		}
	}

	c.OK(t, "check", dir)
	clitest.StartNode(t, address, skiff.Options{InMemory: true})
	c.OK(t, "put", "k", "v")
	require.NoError(t, skifftest.New(t, 1).DB(0).Put([]byte("k"), nil, nil))
}
