package console

import (
	"context"
	"log/slog"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// relaxed timeouts make minutes of simulated time cheap.
func relaxed(o *skiff.Options) { o.InMemory, o.HeartbeatTimeout = true, 2*time.Second }

// The page advises a restart first, and a replacement only after ten minutes. Removing the member
// without a replacement leaves a warning.
func TestAdviceForAFrozenNode(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, relaxed)
		leader, frozen := c.WaitLeader(), c.Follower()
		h := Handler(c.Node(leader))
		await(t, h, signOK, "Healthy")

		c.Isolate(frozen)
		await(t, h, signWarn, "1 of 3 voters down")
		time.Sleep(9 * time.Minute)
		if v := fetch(t, h); v.Command != "" || !strings.Contains(v.Todo, " first. Restart ") {
			t.Errorf("after nine minutes: got %q, want the advice to restart, and no command", v.diagnosis)
		}

		time.Sleep(time.Minute + time.Second)
		if v := fetch(t, h); v.Command != "skiff join NEW_ADDRESS && skiff leave "+hostPort(c.Addrs[frozen]) {
			t.Errorf("after ten minutes: got %q, want the command that replaces the frozen node", v.diagnosis)
		}

		require.NoError(t, c.Node(leader).DB().Cluster().Leave(t.Context(), c.Addrs[frozen]))
		await(t, h, signWarn, "No fault tolerance")
	})
}

// A restarted node does not take its own start for the time of an election, or of a failure.
func TestRestartedNodeInventsNoTimes(t *testing.T) {
	h := newHistory()
	info := func(term uint64) skiff.EventInfo { return skiff.EventInfo{Time: noon, Node: "here", Term: term} }
	h.onEvent(skiff.PeerFailed{EventInfo: info(7), Peer: "dead"})
	h.onEvent(skiff.NewLeader{EventInfo: info(7), Leader: "a"})
	if len(h.notes)+len(h.unreachableSince) > 0 || !h.leaderSince.IsZero() {
		t.Errorf("after the start: got the events %v and a leader since %v, want neither", h.notes, h.leaderSince)
	}

	h.onEvent(skiff.Disconnected{EventInfo: info(7), Peer: "a"})
	h.onEvent(skiff.PeerFailed{EventInfo: info(7), Peer: "a"})
	h.onEvent(skiff.NewLeader{EventInfo: info(8), Leader: "b"})
	if h.unreachableSince["a"] != noon || h.leaderSince != noon {
		t.Errorf("after a failover: got %v and a leader since %v, want both at %v", h.unreachableSince, h.leaderSince, noon)
	}
}

// If a node can connect to the others but accepts no connections, the pages of all nodes name its
// address.
func TestNodeBehindAClosedPort(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 3, nil)
			leader, closed := c.WaitLeader(), c.Follower()
			c.Net.Shield(c.Addrs[closed])
			if restarted { // with the other follower as the leader, which has never reached it
				c.StopAbruptly(closed)
				leader = 3 - leader - closed
				require.NoError(t, c.Node(leader).TransferLeadership(t.Context(), c.Addrs[leader]))
				c.Start(closed)
			}

			address := hostPort(c.Addrs[closed])
			await(t, Handler(c.Node(closed)), signWarn,
				" is the leader, but nothing arrives here: can the others connect to "+address+"?")
			if v := fetch(t, Handler(c.Node(leader))); !strings.HasSuffix(v.Todo,
				"check that the others can connect to "+address+".") {
				t.Errorf("the leader's page: got %q, want the advice to check connections to %s", v.diagnosis, address)
			}
		})
	}
}

// An isolated node must not advise restarting the two voters that hold the quorum.
func TestIsolatedNodeAdvisesNoRestart(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		here := c.Follower()
		h := Handler(c.Node(here))

		c.Isolate(here)
		await(t, h, signBad, "No quorum")
		if advice := fetch(t, h).Todo; strings.Contains(advice, "Restart") || !strings.Contains(advice, "do not restart") {
			t.Errorf("got the advice %q, want a warning against a restart", advice)
		}

		c.Net.Heal()
		await(t, h, signOK, "Healthy")
	})
}

// A node that is partitioned only from the leader learns from the third voter that there is a leader.
func TestPartitionFromTheLeader(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader, here := c.WaitLeader(), c.Follower()
		h := Handler(c.Node(here))

		c.Net.Cut(c.Addrs[here], c.Addrs[leader])
		c.Net.Cut(c.Addrs[leader], c.Addrs[here])
		await(t, h, signWarn, "Partition: this node cannot connect to the leader")

		c.Net.Heal()
		await(t, h, signOK, "Healthy")
	})
}

// A voter whose network drops large packets answers heartbeats, and its lag can stay small.
func TestVoterThatReceivesNoEntries(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader := c.Node(c.WaitLeader())
		h := Handler(leader)

		c.Net.SetMTU(c.Addrs[c.Follower()], 3000) // enough for a status reply
		clustertest.MustPut(t, leader.DB(), "k", string(payload.Incompressible(10_000)))
		await(t, h, signWarn, "is not storing log entries")

		c.Net.Heal()
		await(t, h, signOK, "Healthy")
	})
}

// The leader's page counts requests that came through a follower. While no page is open, samples
// still have the cluster's commit rate, and mark the other metrics as local.
func TestRatesOfTheCluster(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, relaxed)
		h, leader, follower := Handler(c.Node(c.WaitLeader())), c.Node(c.WaitLeader()).DB(), c.Node(c.Follower()).DB()

		run := func(open bool) sample {
			for range 15 {
				clustertest.MustPut(t, leader, "k", "v")
				for range 4 {
					clustertest.MustPut(t, follower, "k", "v")
					clustertest.WantValue(t, follower, "k", "v")
				}
				if open {
					fetch(t, h)
				}
				time.Sleep(time.Second)
			}
			samples := fetch(t, h).Samples
			return samples[len(samples)-2]
		}
		near := func(got, want float64) bool { return math.Abs(got-want) <= want/3+0.01 }

		// Each second, the leader gets 1 write, and the follower gets 4 writes and 4 reads.
		s := run(false)
		if !s.Local {
			t.Errorf("without an open browser: got %+v, want a local sample", s)
		}
		if s.Commits < 3 {
			t.Errorf("without an open browser: got %v commits/s, want at least 3", s.Commits)
		}
		if !near(s.Writes, 1) || s.Reads != 0 {
			t.Errorf("without an open browser: got %v writes/s and %v reads/s, want about 1 and exactly 0", s.Writes, s.Reads)
		}

		s = run(true)
		if s.Local {
			t.Errorf("with an open browser: got %+v, want a sample of the whole cluster", s)
		}
		if s.Commits < 3 {
			t.Errorf("with an open browser: got %v commits/s, want at least 3", s.Commits)
		}
		if !near(s.Writes, 5) || !near(s.Reads, 4) {
			t.Errorf("with an open browser: got %v writes/s and %v reads/s, want about 5 and 4", s.Writes, s.Reads)
		}
	})
}

// Neither the page nor the runners of links and mirrors count as readers.
func TestIdleNodeHasNoReads(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, relaxed)
		node := c.Node(c.WaitLeader())
		ctx, cancel := context.WithCancel(t.Context())
		var runners sync.WaitGroup
		defer runners.Wait()
		defer cancel()
		runners.Go(func() { _ = link.Serve(ctx, node, nil, slog.New(slog.DiscardHandler)) })   // until ctx is done
		runners.Go(func() { _ = mirror.Serve(ctx, node, nil, slog.New(slog.DiscardHandler)) }) // the same

		h := Handler(node)
		for range 30 {
			fetch(t, h)
			time.Sleep(time.Second)
		}
		if got := node.Stats().Reads.Total(); got.OK+got.Failed > 0 {
			t.Errorf("got the reads %+v, want none", got)
		}
	})
}

// An initial member that has lost its disk reports the role follower, but cannot vote.
func TestEmptiedVotersAddNoTolerance(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		c.Put(c.WaitLeader(), "k")
		c.WantSameState()

		for i := 1; i < 3; i++ {
			c.StopAbruptly(i)
			c.Wipe(i)
		}
		c.WantNoLeader()
		c.Start(1)
		c.Start(2)
		c.WantNoLeader()

		v := fetch(t, Handler(c.Node(0)))
		if want := [2]string{"Failures tolerated", "0"}; !slices.Contains(v.Figures, want) {
			t.Errorf("got the figures %q, want %q among them", v.Figures, want)
		}
	})
}

func TestRaftMetrics(t *testing.T) {
	s := three().kill(1, 0).with(func(s *situation) { s.members[2].Lag = 12 })
	v := newView(s, nil, newHistory(), nil)
	want := [][2]string{
		{"Term", "7"},
		{"Commit index", "48,211,904"},
		{"Quorum needs", "2 of 3"},
		{"Failures tolerated", "0"},
	}
	if !slices.Equal(v.Figures, want) {
		t.Errorf("got the figures %q, want %q", v.Figures, want)
	}
	if got, want := v.Members[2].State, "in sync, lag 12"; got != want {
		t.Errorf("got the state %q, want %q", got, want)
	}

	for row, want := range [][]string{
		{"term", "commit index", "lag"},
		{"", "", ""},
		{"7", "48,211,904", "0"},
		{"7", "48,211,904", "12"},
	} {
		if got := v.Table[row]; len(got) != len(v.Table[0]) || !slices.Equal(got[4:7], want) {
			t.Errorf("row %d: got %q, want %d cells, with %q from index 4", row, got, len(v.Table[0]), want)
		}
	}
}

// The bar shows the usage of the whole disk, including the files of other programs.
func TestDiskBar(t *testing.T) {
	const gib = 1 << 30
	for _, test := range []struct {
		stats skiff.Stats
		parts []float64
		text  string
	}{
		{
			skiff.Stats{DiskSize: 100 * gib, DiskFree: 82 * gib},
			[]float64{0, 0, 0.18},
			"18% of 100.0 GiB used: log 0 B, state 0 B, other files 18.0 GiB; 82.0 GiB free",
		},
		{
			skiff.Stats{DiskSize: 4 * gib, DiskFree: 2 * gib, LogSize: 3 * gib, StateSize: gib},
			[]float64{0.25, 0.25, 0},
			"50% of 4.0 GiB used: log 3.0 GiB, state 1.0 GiB, other files 0 B; 2.0 GiB free",
		},
		// the disk's size is unknown
		{skiff.Stats{DiskFree: 2 * gib, LogSize: gib}, nil, "log 1.0 GiB, state 0 B; 2.0 GiB free"},
	} {
		d := example("a").with(func(s *situation) { s.members[0].Stats = &test.stats }).disk()
		if !slices.Equal(d.Parts, test.parts) || d.Text != test.text {
			t.Errorf("got %v %q, want %v %q", d.Parts, d.Text, test.parts, test.text)
		}
	}
}

func TestDiskBarOfARealDisk(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("disk space is known only on Linux")
	}

	node, err := skiff.New(clustertest.FreeAddresses(t, 1)[0], skiff.Options{Dir: t.TempDir()})
	require.NoError(t, err)
	defer node.Stop(t.Context())
	require.NoError(t, node.Start(t.Context()))
	require.NoError(t, node.WaitReady(t.Context()))

	if d := fetch(t, Handler(node)).Disk; d == nil || len(d.Parts) != 3 {
		t.Errorf("got disk %+v, want 3 parts", d)
	}
}
