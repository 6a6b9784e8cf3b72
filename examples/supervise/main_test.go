package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// While the directory is gone, the loop starts no node. Afterwards a new node has the old data.
func TestWaitsForItsDirectory(t *testing.T) {
	testmode.OnlyFull(t)
	const delay = 10 * time.Millisecond
	dir := filepath.Join(t.TempDir(), "data")
	address := "/unix" + filepath.Join(testmode.SocketDir(t), "node.sock")
	ctx, cancel := context.WithCancel(t.Context())
	nodes, done := make(chan *skiff.Node, 10), make(chan error, 1)
	go func() {
		done <- supervise(ctx, address, skiff.Options{Dir: dir}, delay, func(n *skiff.Node) { nodes <- n })
	}()
	defer func() {
		cancel()
		require.NoError(t, <-done)
	}()

	first := <-nodes
	require.NoError(t, first.DB().WithContext(ctx).Put([]byte("k"), []byte("v"), nil))
	require.NoError(t, os.Rename(dir, dir+".away"))
	<-first.Done()
	if err := first.Err(); !errors.Is(err, skiff.ErrFailed) {
		t.Fatalf("the node stopped with %v, want ErrFailed", err)
	}
	require.NoError(t, first.Stop(ctx)) // returns when the loop's own Stop has finished
	select {
	case <-nodes:
		t.Fatal("a node started without the directory")
	case <-time.After(50 * delay):
	}

	require.NoError(t, os.Rename(dir+".away", dir))
	value, err := (<-nodes).DB().WithContext(ctx).Get([]byte("k"), nil)
	if err != nil || string(value) != "v" {
		t.Errorf("got %q, %v; want v", value, err)
	}
}
