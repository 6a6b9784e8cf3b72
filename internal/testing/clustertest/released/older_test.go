package released_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// olderData contains data written by commit 12eff52; keep.sh in that directory describes the
// archives. The data directories have an older format, which a node upgrades when it starts.
const olderData = "testdata/released/12eff52"

func olderDir(dir string, node int) string { return filepath.Join(dir, fmt.Sprint(node)) }

func olderAddress(node int) string { return fmt.Sprintf("/ip4/127.0.0.1/tcp/2749%d", node) }

// startOlder returns a running node with a data directory of an archive.
func startOlder(t *testing.T, network *memnet.Network, dir string, node int) (*skiff.Node, error) {
	n, err := skiff.New(olderAddress(node), skiff.Options{
		Dir:              olderDir(dir, node),
		Transport:        network.Host(olderAddress(node)),
		Logger:           clustertest.Logger(),
		HeartbeatTimeout: time.Second,
	})
	require.NoError(t, err)
	if err := n.Start(clustertest.Context(t)); err != nil {
		return nil, err
	}
	t.Cleanup(func() { require.NoError(t, n.Stop(clustertest.Context(t))) })
	return n, nil
}

// Clusters written by commit 12eff52 keep all records and their versions. That holds even if only a
// majority of the members starts, and one of them has missed the last writes.
func TestOlderData(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, test := range []struct {
		archive string
		nodes   []int
	}{
		{"wal", []int{3}}, {"bolt", []int{4}}, {"cluster", []int{0, 1, 2}}, {"cluster", []int{2, 0}}, {"cluster", []int{1, 2}},
	} {
		t.Run(fmt.Sprint(test.archive, test.nodes), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				dir, network := t.TempDir(), memnet.New()
				extract(t, filepath.Join(olderData, test.archive+".tar.gz"), dir)

				var nodes []*skiff.Node
				for _, node := range test.nodes {
					report, err := skiff.Check(t.Context(), olderDir(dir, node))
					if err != nil || len(report.Problems) > 0 || report.Format != 2 {
						t.Errorf("check node %d: got %+v, %v, want format 2 and no problems", node, report, err)
					}
					n, err := startOlder(t, network, dir, node)
					require.NoError(t, err)
					nodes = append(nodes, n)
				}

				want := readVersions(t, test.archive)
				for _, n := range nodes {
					require.NoError(t, n.WaitReady(clustertest.Context(t)))
					if got := versionsOf(t, n.DB()); !maps.Equal(got, want) {
						t.Errorf("%s has\n%v, want\n%v", n.Address(), got, want)
					}
				}
				wantOneHistory(t, nodes, want)
			})
		})
	}
}

// versioned is a value with the log index that wrote it.
type versioned struct {
	Value   string
	Version uint64
}

// readVersions returns a cluster's records as commit 12eff52 printed them.
func readVersions(t *testing.T, archive string) map[string]versioned {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(olderData, archive+".jsonl"))
	require.NoError(t, err)
	records := map[string]versioned{}
	for line := range strings.Lines(string(text)) {
		var record struct {
			Key string
			versioned
		}
		require.NoError(t, json.Unmarshal([]byte(line), &record))
		records[record.Key] = record.versioned
	}
	return records
}

func versionsOf(t *testing.T, db *skiff.DB) map[string]versioned {
	t.Helper()
	all, err := keptPairs(db, "")
	require.NoError(t, err)
	records := map[string]versioned{}
	for key := range all {
		value, version, err := db.GetVersioned(clustertest.Context(t), []byte(key))
		require.NoError(t, err)
		records[key] = versioned{string(value), version}
	}
	return records
}

// wantOneHistory makes a write, and checks that its version is greater than all earlier versions
// and that all nodes have the same state.
func wantOneHistory(t *testing.T, nodes []*skiff.Node, before map[string]versioned) {
	t.Helper()
	ctx := clustertest.Context(t)
	key, err := nodes[0].DB().Append(ctx, []byte("log/"), []byte("last"))
	require.NoError(t, err)
	_, version, err := nodes[0].DB().GetVersioned(ctx, key)
	require.NoError(t, err)

	for earlier, record := range before {
		if record.Version >= version || strings.HasPrefix(earlier, "log/") && earlier >= string(key) {
			t.Errorf("%s was written at version %d, and %s later at %d, want a higher version, and a higher key in log/",
				earlier, record.Version, key, version)
		}
	}

	for _, n := range nodes[1:] {
		var first, other skiff.Checksum
		for first.Index == 0 || first.Index != other.Index { // retry if a new entry is applied in between
			first, err = nodes[0].Checksum(ctx)
			require.NoError(t, err)
			other, err = n.DB().ChecksumAt(ctx, first.Index)
			require.NoError(t, err)
		}
		if other.Sum != first.Sum {
			t.Errorf("%s has checksum %v, want %v, as %s has", n.Address(), other, first, nodes[0].Address())
		}
	}
}

// The nodes of a crashed cluster have unapplied log entries in a format that this version cannot
// apply. Only the former leader, which had acknowledged a write, has applied all of them. The other
// nodes refuse to start until they have been run with commit 12eff52 once more. Alternatively,
// recovering the former leader loses nothing.
func TestOlderDataOfACrashedCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		dir, network := t.TempDir(), memnet.New()
		extract(t, filepath.Join(olderData, "crashed.tar.gz"), dir)

		for _, node := range []int{5, 7} {
			_, err := startOlder(t, network, dir, node)
			if !errors.Is(err, skiff.ErrMismatch) ||
				!strings.Contains(err.Error(), "start all nodes that have this format with the old version") {
				t.Errorf("start node %d: got %v, want ErrMismatch with the advice to start the old version", node, err)
			}
		}

		_, err := skiff.Recover(t.Context(), olderDir(dir, 6))
		require.NoError(t, err)
		n, err := startOlder(t, network, dir, 6)
		require.NoError(t, err)
		require.NoError(t, n.WaitReady(clustertest.Context(t)))
		if got, want := versionsOf(t, n.DB()), readVersions(t, "crashed"); !maps.Equal(got, want) {
			t.Errorf("recovered\n%v, want\n%v", got, want)
		}
	})
}
