package main

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// Three processes share a directory, and make one backup between them.
func TestOneProcessMakesTheBackup(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		dir := t.TempDir()
		skifftest.New(t, 3, skifftest.WithService(func(ctx context.Context, _ int, node *skiff.Node) {
			_ = hourlyBackups(node.DB(), dir)(ctx, func() {}) // it returns when its node stops
		}))
		time.Sleep(time.Minute)

		files, err := os.ReadDir(dir)
		require.NoError(t, err)
		if len(files) != 1 {
			t.Errorf("got the files %v, want one", files)
		}
	})
}
