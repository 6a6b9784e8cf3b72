//go:build wasm

// Package wasm_test tests nodes in WebAssembly. "scripts/deep platforms" runs it under Node.js,
// where Go simulates the network inside the process.
package wasm_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestNodeInMemory(t *testing.T) {
	node, err := skiff.New("127.0.0.1:9490", skiff.Options{InMemory: true})
	require.NoError(t, err)
	require.NoError(t, node.Start(t.Context()))
	require.NoError(t, node.WaitReady(t.Context()))
	require.NoError(t, node.DB().Put([]byte("k"), []byte("v"), nil))
	if got, err := node.DB().Get([]byte("k"), nil); string(got) != "v" {
		t.Errorf("got %q, %v; want v", got, err)
	}
	require.NoError(t, node.Stop(t.Context()))
}

func TestDirIsUnsupported(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	node, err := skiff.New("127.0.0.1:9491", skiff.Options{Dir: dir})
	require.NoError(t, err)
	if err := node.Start(t.Context()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("stat of the directory: got %v, want ErrNotExist", err)
	}
}

// Check cannot read the log here, and must not report that as damage.
func TestCheckIsUnsupported(t *testing.T) {
	if _, err := skiff.Check(t.Context(), t.TempDir()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}
