package recovery_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// newStoppedNode creates a node with some data, stops it gracefully, and returns its options. Its state
// store has a snapshot marker, and needs no log entry.
func newStoppedNode(t *testing.T, store skiff.LogStore) skiff.Options {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	o := skiff.Options{
		Dir:              filepath.Join(t.TempDir(), "node"),
		LogStore:         store,
		Transport:        memnet.New().Host(clustertest.SingleNodeAddr),
		HeartbeatTimeout: 50 * time.Millisecond,
	}
	n := clustertest.StartNode(t, ctx, clustertest.SingleNodeAddr, o)
	require.NoError(t, n.WaitReady(ctx))

	for i := range 20 {
		require.NoError(t, n.DB().Put([]byte(fmt.Sprint(i)), make([]byte, 500), nil))
	}
	require.NoError(t, n.Stop(ctx))
	o.HeartbeatTimeout = time.Hour // prevents elections from now on
	return o
}

// A node that has its state but has lost its vote does not start.
func TestMissingVoteIsCorruption(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		for _, lost := range []string{"raft", "raft/stable.db"} {
			o := newStoppedNode(t, skiff.LogStoreWAL)
			require.NoError(t, os.RemoveAll(filepath.Join(o.Dir, lost)))
			n, err := skiff.New(clustertest.SingleNodeAddr, o)
			require.NoError(t, err)
			wantCorrupt(t, n.Start(t.Context()), "stable.db")
			require.NoError(t, n.Stop(t.Context()))
		}
	})
}

// bbolt maps its files into memory without verifying them. A damaged page must make Start return an
// error rather than panic.
func TestDamagedPagesDoNotPanic(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, file := range []string{"log.db", "stable.db"} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				o := newStoppedNode(t, skiff.LogStoreBolt)
				size := os.Getpagesize()
				sound, err := os.ReadFile(filepath.Join(o.Dir, "raft", file))
				require.NoError(t, err)

				damaged := 0
				for at := 2 * size; at < len(sound); at += size { // after the two meta pages
					if binary.LittleEndian.Uint16(sound[at+8:]) == 0 {
						continue // unused page
					}
					for name, damage := range map[string]func(page []byte){
						"zeros": func(p []byte) { copy(p, make([]byte, len(p))) },
						"flags": func(p []byte) { p[8] = 0x42 },
					} {
						other := o
						other.Dir = filepath.Join(t.TempDir(), "node")
						require.NoError(t, os.CopyFS(other.Dir, os.DirFS(o.Dir)))
						content := bytes.Clone(sound)
						damage(content[at : at+size])
						require.NoError(t, os.WriteFile(filepath.Join(other.Dir, "raft", file), content, 0o600))

						n, err := skiff.New(clustertest.SingleNodeAddr, other)
						require.NoError(t, err)
						if err := n.Start(t.Context()); err != nil { // no error: the page is free
							damaged++
							wantCorrupt(t, err, file)
						}
						require.NoError(t, n.Stop(t.Context()))
						if t.Failed() {
							t.Fatalf("page %d, %s", at/size, name)
						}
					}
				}

				if damaged == 0 {
					t.Error("no start has met a damaged page")
				}
			})
		})
	}
}

// wantCorrupt checks that an error is ErrCorrupt, contains what, and includes the repair advice.
func wantCorrupt(t *testing.T, err error, what string) {
	t.Helper()
	if !errors.Is(err, skiff.ErrCorrupt) || !strings.Contains(err.Error(), what) || !strings.Contains(err.Error(), errs.RepairAdvice) {
		t.Errorf("got %v, want ErrCorrupt about %s, and the repair advice", err, what)
	}
}

// Writes to the open files of a deleted log succeed, but the next start would not find them.
func TestNodeStopsWithoutItsLog(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		n := c.Node(0)

		require.NoError(t, os.RemoveAll(filepath.Join(c.DirOf(0), "raft")))
		time.Sleep(2 * time.Second) // the node checks once a second
		if err := n.Err(); !errors.Is(err, skiff.ErrFailed) || !strings.Contains(err.Error(), "raft was deleted") {
			t.Errorf("got %v, want ErrFailed about raft/", err)
		}

		if err := n.DB().Put([]byte("k"), nil, nil); err == nil {
			t.Error("a write is acknowledged, want an error")
		}

		c.Forget(0)
		_ = n.Stop(clustertest.Context(t)) // returns the node's failure
	})
}
