package main

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The machine continues without a node that was removed, but exits when a node needs a restart.
func TestMachineExitsOnlyForRestart(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.Start(0)
		removed, failing := c.NewNode(1), c.NewNode(2)
		ctx, exit := context.WithCancel(t.Context())
		stop := runNodes(ctx, []*skiff.Node{removed, failing}, exit)
		ready := func() bool { return removed.Stats().Ready && failing.Stats().Ready }
		clustertest.Until(t, "the nodes are ready", ready)

		c.Leave(0, 1)
		clustertest.Until(t, "the node has stopped", func() bool { return removed.Err() != nil })
		require.NoError(t, removed.Stop(t.Context())) // waits for the Stop of Run
		synctest.Wait()
		if ctx.Err() != nil {
			t.Error("the machine exits after a removal")
		}

		require.NoError(t, os.Rename(c.DirOf(2), c.DirOf(2)+".away"))
		<-ctx.Done()
		if err := stop(); !errors.Is(err, skiff.ErrFailed) {
			t.Errorf("got %v, want ErrFailed", err)
		}
	})
}
