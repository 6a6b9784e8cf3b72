package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cluster"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 3)
	addresses := clitest.AddressesOf(nodes)
	c := clitest.On(addresses...)
	c.OK(t, "put", "k", "v")
	leader := c.Leader(t)
	if !slices.Contains(addresses, leader) {
		t.Fatalf("got the leader %q, want one of %q", leader, addresses)
	}

	t.Run("peers", func(t *testing.T) {
		var peers []skiff.MemberStatus
		clitest.Unmarshal(t, c.OK(t, "peers", "-o", "json"), &peers)
		for _, p := range peers {
			if !slices.Contains(addresses, p.Address) || !p.Voter || (p.Role == skiff.StateLeader) != (p.Address == leader) {
				t.Errorf("got %+v, want a voter among %q that leads only if it is %s", p, addresses, leader)
			}
		}

		table := c.OK(t, "peers")
		if len(peers) != 3 {
			t.Errorf("got %d peers, want 3", len(peers))
		}
		for text, want := range map[string]int{"  voter  ": 3, "follower": 2, skiff.Version: 3} {
			if got := strings.Count(table, text); got != want {
				t.Errorf("got %q %d times, want %d:\n%s", text, got, want, table)
			}
		}
	})

	t.Run("stats", func(t *testing.T) {
		var stats []skiff.Stats
		clitest.Unmarshal(t, c.OK(t, "stats", "-o", "json"), &stats)
		for i, s := range stats {
			if s.Address != addresses[i] || s.Leader != leader || s.Version != skiff.Version {
				t.Errorf("got %+v, want address %s, leader %s and version %s", s, addresses[i], leader, skiff.Version)
			}
		}

		lines := strings.Split(c.OK(t, "stats"), "\n") // one column per node
		if got := strings.Fields(lines[0]); !slices.Equal(got, append([]string{"ADDRESS"}, addresses...)) {
			t.Errorf("got the header %q, want ADDRESS and %q", got, addresses)
		}

		for _, s := range stats {
			at := clitest.On(s.Address)
			before := at.OK(t, "stats")
			at.OK(t, "get", "k")
			after := at.OK(t, "stats")
			if b, a := lineOf(before, "READS"), lineOf(after, "READS"); a == b || !strings.Contains(a, "0 failed") {
				t.Errorf("got %q after a read, want a change from %q, and 0 failed", a, b)
			}
		}
	})

	t.Run("top", func(t *testing.T) {
		if got := strings.Count(c.OK(t, "top", "--count", "2", "--interval", "1ms"), "ADDRESS"); got != 2 {
			t.Errorf("got %d tables, want 2", got)
		}

		var rows []cluster.TopRow
		for line := range strings.Lines(c.OK(t, "top", "--count", "2", "--interval", "1ms", "-o", "jsonl")) {
			var r cluster.TopRow
			clitest.Unmarshal(t, line, &r)
			rows = append(rows, r)
		}
		if len(rows) != 6 {
			t.Fatalf("got %d rows, want 6 (2 samples of 3 nodes)", len(rows))
		}
		for i, r := range rows {
			if r.Address != rows[i%3].Address || (r.WritesPerSecond == -1) != (i < 3) || (r.ReadsPerSecond == -1) != (i < 3) {
				t.Errorf("got %+v, want address %s, and rates of -1 only in the first 3 rows (this is row %d)", r, rows[i%3].Address, i)
			}
		}

		for _, args := range [][]string{{"--interval", "0s"}, {"--count", "-1"}} {
			if r := c.Run(t, append(args, "top")...); r.Code != 2 {
				t.Errorf("%q: got %+v, want exit code 2", args, r)
			}
		}
	})

	t.Run("checksum", func(t *testing.T) {
		var rows []cluster.ChecksumRow
		clitest.Unmarshal(t, c.OK(t, "checksum", "-o", "json"), &rows)
		if len(rows) != 3 {
			t.Fatalf("got %+v, want 3 rows", rows)
		}
		if rows[0].Sum != rows[1].Sum || rows[0].Sum != rows[2].Sum {
			t.Errorf("got %+v, want equal sums", rows)
		}
		if len(rows[0].Sum) != 64 {
			t.Errorf("got the sum %q, want 64 digits", rows[0].Sum)
		}
	})

	t.Run("bench", func(t *testing.T) {
		var rows []cluster.BenchRow
		clitest.Unmarshal(t, c.OK(t, "bench", "--count", "20", "--clients", "1,4",
			"--keys", "50", "--batch", "5", "--scan", "5", "-o", "json"), &rows)
		for _, r := range rows {
			if r.Count != 20 {
				t.Errorf("got %+v, want a count of 20", r)
			}
			if r.PerSecond <= 0 || r.P99 < r.P50 {
				t.Errorf("got %+v, want a positive rate, and P99 at least P50", r)
			}
			if (r.At == "leader") != (r.Address == leader) {
				t.Errorf(`got %+v, want "leader" at %s and only there`, r, leader)
			}
		}

		if len(rows) != 4*2*2 {
			t.Errorf("got %d rows, want 16 (4 operations, 2 client counts, at a leader and a follower)", len(rows))
		}
		if got := c.OK(t, "scan"); got != "k\tv\n" {
			t.Errorf(`after bench: got %q, want only "k\tv\n"`, got)
		}
	})

	t.Run("one node down", func(t *testing.T) {
		require.NoError(t, nodes[0].Stop(testhook.Crash()))
		if got := c.OK(t, "get", "k"); got != "v" {
			t.Errorf(`got %q, want "v"`, got)
		}

		r := c.Run(t, "stats", "-o", "jsonl")
		if r.Code != 6 || strings.Count(r.Stdout, "\n") != 3 || !strings.Contains(r.Stdout, `"state":"unreachable"`) {
			t.Errorf("stats: got %+v, want exit code 6 and 3 lines, with an unreachable node", r)
		}

		if table := lineOf(clitest.On(addresses[1:]...).OK(t, "peers"), addresses[0]); !strings.Contains(table, "unreachable") {
			t.Errorf(`peers: got %q for the stopped node, want "unreachable" in it`, table)
		}

		r = c.Run(t, "checksum")
		if r.Code != 6 || !strings.Contains(r.Stdout, addresses[0]+"  -") {
			t.Errorf("checksum: got %+v, want exit code 6 and a dash for %s", r, addresses[0])
		}
	})
}

// lineOf returns the line of a table that begins with a word.
func lineOf(table, word string) string {
	for line := range strings.Lines(table) {
		if strings.HasPrefix(line, word+" ") {
			return line
		}
	}
	return ""
}

func TestNoLeader(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true, Peers: addresses[1:]})
	if r := clitest.On(addresses[0]).Run(t, "leader"); r.Code != 5 || !strings.Contains(r.Stderr, "no leader is known") {
		t.Errorf("got %+v, want exit code 5 and %q in stderr", r, "no leader is known")
	}
	for _, args := range [][]string{{"get", "k"}, {"put", "k", "v"}, {"scan"}} {
		var r clitest.Result
		// Grow the timeout until the node responds in time.
		for enough := 300 * time.Millisecond; r.Code != 5 && enough < 5*time.Minute; enough *= 4 {
			r = clitest.On(addresses[0]).Run(t, append(args, "--timeout", enough.String())...)
		}
		if r.Code != 5 {
			t.Errorf("%v: got %+v, want exit code 5", args, r)
		}
	}
}

// Checksums are compared at the same index, even during writes.
func TestChecksumDuringWrites(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 3)

	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	var written atomic.Int64
	for i, node := range nodes {
		writers.Go(func() {
			db := node.DB().WithContext(ctx)
			for n := 0; ctx.Err() == nil; n++ {
				if db.Put(fmt.Appendf(nil, "%d-%d", i, n%100), fmt.Append(nil, n), nil) == nil {
					written.Add(1)
				}
			}
		})
	}
	defer writers.Wait()
	defer stop()

	c := clitest.On(clitest.AddressesOf(nodes)...)
	for before := written.Load(); written.Load() == before; { // repeat until a write has overlapped the command
		before = written.Load()
		var rows []cluster.ChecksumRow
		clitest.Unmarshal(t, c.OK(t, "checksum", "-o", "json"), &rows)
		if len(rows) != 3 || rows[0].Sum == "" || rows[0].Index == 0 {
			t.Fatalf("got %+v, want 3 rows with a sum and an index", rows)
		}
		for _, r := range rows {
			if r.Index != rows[0].Index || r.Sum != rows[0].Sum {
				t.Errorf("got %+v, want the same index and sum in all rows", rows)
			}
		}
	}
}

// A node of another cluster at a member's address is reported as different. The other
// nodes are still compared.
func TestChecksumOfTwoClusters(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 3)
	addresses := clitest.AddressesOf(nodes)

	// A cluster that has had two members keeps running when another one lists its address.
	dir := t.TempDir()
	free, err := freeport.Addresses(2)
	require.NoError(t, err)
	first := clitest.StartNode(t, free[0], skiff.Options{Dir: dir})
	second := clitest.StartNode(t, free[1], skiff.Options{InMemory: true, Join: free[:1], Nonvoter: true})
	require.NoError(t, second.WaitReady(clitest.Bounded(t)))
	require.NoError(t, first.Stop(clitest.Bounded(t)))
	require.NoError(t, nodes[2].Stop(clitest.Bounded(t)))
	moved := clitest.StartNode(t, addresses[2], skiff.Options{Dir: dir, MovedFrom: free[0]})
	require.NoError(t, moved.WaitReady(clitest.Bounded(t)))

	r := clitest.On(addresses[0]).Run(t, "checksum")
	if r.Code != 5 || !strings.Contains(r.Stderr, addresses[2]+" differs") || strings.Count(r.Stdout, "differs") != 1 {
		t.Errorf("got %+v, want exit code 5, and only %s reported as differing", r, addresses[2])
	}
}
