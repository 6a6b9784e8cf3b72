package recovery_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// raft.BootstrapCluster stores the term before the first log entry. A node that crashes in between
// must still find a leader after its restart.
func TestCrashDuringBootstrap(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()

		const addr = "/ip4/10.0.0.1/tcp/9490"
		for _, kind := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL} {
			dir := filepath.Join(t.TempDir(), "node")
			d, err := datadir.Open(dir, addr, string(kind))
			require.NoError(t, err)
			require.NoError(t, d.Close())

			log, err := raftlog.Open(func() (*raftlog.Stores, error) {
				return raftlog.OpenDir(filepath.Join(dir, "raft"), raftlog.Kind(kind))
			}, raftlog.Config{})
			require.NoError(t, err)
			require.NoError(t, log.SetTerm(1))
			require.NoError(t, log.Close())
			o := skiff.Options{
				Dir:              dir,
				LogStore:         kind,
				Transport:        memnet.New().Host(addr),
				HeartbeatTimeout: 50 * time.Millisecond,
			}

			require.NoError(t, clustertest.StartNode(t, ctx, addr, o).WaitReady(ctx))
		}
	})
}

// If state store files are missing, Start fails with ErrCorrupt and explains how to repair the
// node.
func TestMissingStateFilesAreCorruption(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const addr = "/ip4/10.0.0.1/tcp/9490"
		for _, pattern := range []string{"MANIFEST-*", "*.ldb", "CURRENT"} {
			dir := filepath.Join(t.TempDir(), "node")
			o := skiff.Options{
				Dir:              dir,
				Transport:        memnet.New().Host(addr),
				HeartbeatTimeout: 50 * time.Millisecond,
			}
			for range 2 { // the second start writes the first one's journal to a table
				n, err := skiff.New(addr, o)
				require.NoError(t, err)
				require.NoError(t, n.Start(t.Context()))
				require.NoError(t, n.WaitReady(t.Context()))
				require.NoError(t, n.DB().Put([]byte("k"), []byte("v"), nil))
				require.NoError(t, n.Stop(t.Context()))
			}

			files, err := filepath.Glob(filepath.Join(dir, "state", "state-*", pattern))
			require.NoError(t, err)
			for _, file := range files {
				require.NoError(t, os.Remove(file))
			}

			n, err := skiff.New(addr, o)
			require.NoError(t, err)
			if err := n.Start(t.Context()); len(files) == 0 || !errors.Is(err, skiff.ErrCorrupt) {
				t.Errorf("%d files %s removed: got %v, want ErrCorrupt", len(files), pattern, err)
			} else {
				wantCorrupt(t, err, dir)
			}
		}
	})
}
