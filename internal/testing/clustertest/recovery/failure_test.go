package recovery_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A node that cannot decode a log entry must not skip it, because other nodes may have applied it.
// The node stops itself with an error, also after each restart, and keeps its data for a newer
// version.
func TestUnknownCommandInTheLog(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, data := range map[string][]byte{
		"version": {99, 1, 2, 3},
		"kind":    {1, 0x91, 0x63},
		"empty":   {},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				const addr = "/ip4/10.0.0.1/tcp/9490"
				o := skiff.Options{
					Dir:              filepath.Join(t.TempDir(), "node"),
					Transport:        memnet.New().Host(addr),
					HeartbeatTimeout: 50 * time.Millisecond,
				}
				n := clustertest.StartNode(t, ctx, addr, o)
				require.NoError(t, n.WaitReady(ctx))
				require.NoError(t, n.DB().Put([]byte("k"), []byte("v"), nil))

				if _, err := n.Raft.Propose(ctx, raft.Log{Data: data}); err != nil {
					t.Fatal(err)
				}

				for round := range 2 {
					select {
					case <-n.Done():
					case <-ctx.Done():
						t.Fatal("the node is still running")
					}

					err := n.DB().Put([]byte("k"), nil, nil)
					if !errors.Is(err, skiff.ErrFailed) || !errors.Is(err, skiff.ErrNotApplied) {
						t.Errorf("round %d: %v, want ErrFailed and ErrNotApplied", round, err)
					}
					for _, word := range []string{"log entry", "malformed command"} {
						if !strings.Contains(err.Error(), word) {
							t.Errorf("round %d: %v does not say %q", round, err, word)
						}
					}
					if name == "version" &&
						!strings.Contains(err.Error(), fmt.Sprintf("version 99, this program knows %d", command.Version)) {
						t.Errorf("round %d: %v does not say which version", round, err)
					}
					if state := n.State(); state != skiff.StateFailed {
						t.Errorf("round %d: the node is %q, want failed", round, state)
					}

					if err := n.Stop(ctx); err != nil {
						t.Errorf("round %d: stop: %v", round, err)
					}
					n = clustertest.StartNode(t, ctx, addr, o)
				}

				// The state store contains no later entry.
				v, _, err := n.Machine.Store().Get(clustertest.Name("k"), nil)
				if err != nil || string(v) != "v" {
					t.Errorf("the state has %q, %v, want 'v'", v, err)
				}
			})
		})
	}
}

// A node that cannot persist its vote does not send it, and stops itself; raft alone would panic.
// The node can be restarted once its disk works again.
func TestVoteCannotBeStored(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()

		network, dir := memnet.New(), t.TempDir()
		addrs := []string{"/ip4/10.0.0.1/tcp/9490", "/ip4/10.0.0.2/tcp/9490", "/ip4/10.0.0.3/tcp/9490"}
		options := func(i int) skiff.Options {
			peers := slices.Delete(slices.Clone(addrs), i, i+1)
			return skiff.Options{
				Dir:              filepath.Join(dir, fmt.Sprint(i)),
				Peers:            peers,
				Transport:        network.Host(addrs[i]),
				HeartbeatTimeout: 150 * time.Millisecond,
			}
		}

		var nodes []*clustertest.Node
		var votes []io.Closer
		for i, addr := range addrs {
			stores := func(s *raftlog.Stores) { votes = append(votes, s.Stable.(io.Closer)) }
			nodes = append(nodes,
				clustertest.StartNode(t, clustertest.WithStores(ctx, disk.Directory(options(i).Dir), stores), addr, options(i)))
		}
		for _, n := range nodes {
			require.NoError(t, n.WaitReady(ctx))
		}
		require.NoError(t, nodes[0].DB().Put([]byte("k"), []byte("v"), nil))

		leader := slices.Index(addrs, nodes[0].Leader())
		sick := (leader + 1) % 3
		n := nodes[sick]
		require.NoError(t, votes[sick].Close())
		if err := nodes[leader].Stop(ctx); err != nil { // the others have to elect a leader
			t.Fatal(err)
		}

		select {
		case <-n.Done():
		case <-ctx.Done():
			t.Fatal("the node is still running")
		}
		if err := n.DB().Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrFailed) ||
			!errors.Is(err, skiff.ErrNotApplied) || !strings.Contains(err.Error(), "vote") {
			t.Errorf("%v, want ErrFailed, ErrNotApplied and why", err)
		}
		if state := n.State(); state != skiff.StateFailed {
			t.Errorf("the node is %q, want failed", state)
		}

		if err := n.Stop(ctx); err != nil {
			t.Logf("stop: %v", err) // its store is already closed
		}
		n = clustertest.StartNode(t, ctx, addrs[sick], options(sick))
		if v, err := n.DB().Get([]byte("k"), nil); err != nil || string(v) != "v" {
			t.Errorf("got %q, %v, want 'v'", v, err)
		}
	})
}
