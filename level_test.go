package skiff_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The feature levels of two simulated versions of Skiff. The newer one adds appends.
const older, newer = command.MinLevel, command.MinLevel + 1

var versions = func() command.Levels {
	levels := slices.Clone(command.SupportedLevels[:older])
	for i := range levels {
		levels[i].Op = command.OpDelete
	}

	next := levels.Latest()
	next.Number, next.Since, next.Op = newer, "9.0.0", command.OpAppend
	return append(levels, next)
}()

// mixedCluster is a cluster whose nodes support different feature levels.
type mixedCluster struct {
	*clustertest.Cluster
	supports []int // each node's highest feature level, effective at its next start
}

// newMixed starts one node per argument, with that supported feature level. Level 0 means that the
// node is not started.
func newMixed(t *testing.T, supports ...int) *mixedCluster {
	t.Helper()
	c := &mixedCluster{
		clustertest.Prepare(t, len(supports), func(o *skiff.Options) { o.HeartbeatTimeout = 500 * time.Millisecond }),
		supports,
	}
	c.ChangeNode = func(i int, o *skiff.Options) { o.PlayVersion(versions[:c.supports[i]]) }

	if late := slices.Index(supports, 0); late >= 0 {
		c.supports = slices.Clone(supports)
		c.supports[late] = supports[0] // the bootstrap needs that node once
		c.BootstrapWithout(late)
		return c
	}

	for i := range supports {
		c.Start(i)
	}
	c.WaitReady()
	return c
}

// restart restarts a node with another version.
func (c *mixedCluster) restart(i, supports int) {
	c.T.Helper()
	c.Stop(i)
	c.supports[i] = supports
	c.Start(i)
}

// tryStart starts a node and stops it again. It returns the error if the node cannot serve.
func (c *mixedCluster) tryStart(i, supports int) error {
	c.T.Helper()
	c.supports[i] = supports
	n := c.NewNode(i)
	ctx, cancel := context.WithTimeout(c.T.Context(), 15*time.Second) // a refused node keeps trying
	defer cancel()
	err := n.Start(ctx)
	if err == nil {
		err = errors.Join(n.WaitReady(ctx), n.ReadConsensus(ctx))
	}
	_ = n.Stop(ctx)
	return err
}

// wantLevel waits until all running nodes are at a feature level.
func (c *mixedCluster) wantLevel(want uint64) {
	c.T.Helper()
	ctx := clustertest.Context(c.T)
	for i := range c.Nodes {
		for n := c.Node(i); n != nil && n.Stats().FeatureLevel != want; time.Sleep(10 * time.Millisecond) {
			if ctx.Err() != nil {
				c.T.Fatalf("node %d is at level %d, want %d", i, n.Stats().FeatureLevel, want)
			}
		}
	}
}

// wantBehind checks that an append fails with a LevelError that lists exactly the given nodes.
func (c *mixedCluster) wantBehind(db *skiff.DB, want ...int) {
	c.T.Helper()
	_, err := db.Append(clustertest.Context(c.T), []byte("list/"), []byte("v"))
	level, ok := errors.AsType[*skiff.LevelError](err)
	if !ok || !errors.Is(err, skiff.ErrUnsupported) || !errors.Is(err, skiff.ErrNotApplied) {
		c.T.Fatalf("append: got %v, want a LevelError that matches ErrUnsupported and ErrNotApplied", err)
	}
	if level.Level != newer || level.Since != "9.0.0" || level.Current != older {
		c.T.Fatalf("append: got Level %d, Since %s and Current %d, want %d, 9.0.0 and %d",
			level.Level, level.Since, level.Current, newer, older)
	}

	var behind []int
	for _, m := range level.Behind {
		i := slices.Index(c.Addrs, m.Address)
		if isAway := c.Node(i) == nil; isAway != (m.Version == "") {
			c.T.Errorf("node %d: down is %v: %+v, want no version exactly if it is down", i, isAway, m)
		}
		behind = append(behind, i)
	}
	slices.Sort(behind)
	if !slices.Equal(behind, want) {
		c.T.Errorf("LevelError lists the nodes %v, want %v: %v", behind, want, err)
	}
}

func (c *mixedCluster) mustAppend(db *skiff.DB) {
	c.T.Helper()
	if _, err := db.Append(clustertest.Context(c.T), []byte("list/"), []byte("v")); err != nil {
		c.T.Fatal(err)
	}
}

// The nodes of a cluster are upgraded one by one while a client writes. New features work after the
// last upgrade, and not before.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newMixed(t, older, older, older)
		writer, client := clustertest.Dial(c.Cluster), clustertest.Dial(c.Cluster)
		client.PlayVersion(versions)

		ctx, stop := context.WithCancel(t.Context())
		var writes sync.WaitGroup
		writes.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				if err := writer.Put([]byte("n"), fmt.Append(nil, n), nil); err != nil {
					t.Errorf("write %d: %v", n, err)
				}
				time.Sleep(5 * time.Millisecond)
			}
		})
		defer writes.Wait()
		defer stop()

		c.wantBehind(client, 0, 1, 2)

		c.restart(0, newer)
		c.WaitReady()
		c.wantBehind(client, 1, 2)
		c.wantBehind(c.Node(0).DB(), 1, 2)

		c.restart(1, newer)
		c.WaitReady()
		c.wantBehind(client, 2)

		raised := c.Node(1).Subscribe(10, skiff.KindLevelRaised)
		defer raised.Close()
		c.restart(2, newer)
		clustertest.Until(t, "all members answer", func() bool { // until then, the calls below fail with a LevelError
			peers, err := client.Cluster().Peers(clustertest.Context(t))
			require.NoError(t, err)
			return !slices.ContainsFunc(peers, func(p skiff.MemberStatus) bool { return p.Stats == nil })
		})

		c.mustAppend(client) // it waits for the leader to raise the level
		c.mustAppend(c.Node(0).DB())
		c.wantLevel(newer)
		if e := (<-raised.C).(skiff.LevelRaised); e.Level != newer {
			t.Errorf("got %+v, want level %d", e, newer)
		}

		stop()
		writes.Wait()
		c.WantSameState()
	})
}

// A Stop without time left still leaves while the level waits for a member of the latest release.
func TestLateLeaveDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newMixed(t, newer, newer, older)
		playVersion := c.ChangeNode
		c.ChangeNode = func(i int, o *skiff.Options) {
			playVersion(i, o)
			o.LeaveOnStop = true
		}
		c.restart(0, newer)
		c.WaitReady()

		done, cancel := context.WithCancel(t.Context())
		cancel()
		c.StopWith(0, done)
		c.WantMembers([]int{1, 2}, nil)
	})
}

// A client that skips the feature level check still cannot append a log entry that would stop older
// members.
func TestClientCommandAboveFeatureLevel(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newMixed(t, newer, older, older)
		client := clustertest.Dial(c.Cluster)                          // this client assumes that appends need no higher level
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // it retries, since the level may rise
		defer cancel()

		_, err := client.Append(ctx, []byte("list/"), []byte("v"))
		want := fmt.Sprint("needs feature level ", newer)
		if !errors.Is(err, skiff.ErrNotApplied) || !strings.Contains(err.Error(), want) {
			t.Errorf("append: got %v, want ErrNotApplied with %q", err, want)
		}

		if err := client.Put([]byte("k"), []byte("v"), nil); err != nil {
			t.Error(err)
		}
		c.WaitReady()
		c.WantSameState()
	})
}

// The feature level does not rise while a member is down, because the member may come back with its
// old version.
func TestUnreachableMemberKeepsFeatureLevel(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(c *mixedCluster){
		"until it is back": func(c *mixedCluster) { c.restart(2, newer) },
		"until it is removed": func(c *mixedCluster) {
			require.NoError(c.T, c.Node(0).Leave(clustertest.Context(c.T), c.Addrs[2]))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := newMixed(t, older, older, older)
				c.Stop(2)
				c.restart(0, newer)
				c.restart(1, newer)
				c.WaitReady()

				time.Sleep(time.Minute)
				c.wantBehind(c.Node(0).DB(), 2)
				c.wantLevel(older)

				end(c)
				c.wantLevel(newer)
				c.mustAppend(c.Node(0).DB())
			})
		})
	}
}

func wantOutdated(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, skiff.ErrOutdated) || !strings.Contains(err.Error(), "9.0.0 or later") {
		t.Errorf("%s: got %v, want ErrOutdated with '9.0.0 or later'", what, err)
	}
}

// A node whose version is too old for the cluster's level does not start, and cannot join. Its data
// stays unchanged.
func TestNodeBelowFeatureLevel(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newMixed(t, newer, newer, newer)
		c.mustAppend(c.Node(0).DB()) // a new cluster starts at its initial members' level
		c.wantLevel(newer)

		c.Stop(2)
		wantOutdated(t, "start", c.tryStart(2, older))

		c.supports[2] = newer
		c.Start(2)
		c.WaitReady()
		c.WantSameState()

		c.supports = append(c.supports, older)
		i := c.Reserve(clustertest.Standby)
		c.Start(i)
		wantOutdated(t, "join", c.Node(0).Join(clustertest.Context(t), c.Addrs[i]))
		c.Stop(i)
		c.Joiners[i] = func(o *skiff.Options) { o.Join = c.Addrs[:1] }
		wantOutdated(t, "join on startup", c.tryStart(i, older))
		c.restart(i, newer)
		c.WaitReady()
	})
}

// Check refuses a data directory whose feature level this version does not support.
func TestCheckBelowFeatureLevel(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		later := command.SupportedLevels.Latest()
		later.Number, later.Since = later.Number+1, "9.0.0"
		c := clustertest.New(t, 1, func(o *skiff.Options) {
			o.PlayVersion(append(slices.Clip(command.SupportedLevels), later))
		})
		c.Stop(0)

		_, err := skiff.Check(clustertest.Context(t), filepath.Join(c.Dir, "0"))
		if !errors.Is(err, skiff.ErrOutdated) || !strings.Contains(err.Error(), "9.0.0 or later") {
			t.Errorf("got %v, want ErrOutdated with '9.0.0 or later'", err)
		}
	})
}

// A member reports that it supports a feature level, and then comes back with an older version. It
// stops when it receives the entry that raises the level, or a snapshot that includes the entry.
// The newer version can then resume with the same data.
func TestMemberReturnsBelowFeatureLevel(t *testing.T) {
	t.Parallel()
	for _, transfer := range []bool{false, true} {
		t.Run(fmt.Sprint("snapshot transfer ", transfer), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := newMixed(t, older, older, older)
				c.Options.TrailingLogs = 1
				c.Stop(2)
				c.restart(0, newer)
				c.restart(1, newer)

				require.NoError(t, c.Node(c.WaitLeader()).RaiseLevel(clustertest.Context(t), versions.Latest()))
				for i := range 2 {
					c.mustAppend(c.Node(i).DB())
				}
				for i := 0; transfer && i < 2; i++ {
					require.NoError(t, c.Node(i).Snapshot(clustertest.Context(t)))
				}

				for range 2 {
					wantOutdated(t, "return", c.tryStart(2, older))
				}

				c.restart(2, newer)
				c.WaitReady()
				c.WantSameState()
			})
		})
	}
}

// If the initial members run different versions, the cluster starts at the highest level that all
// running members support.
func TestFeatureLevelOfNewCluster(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		supports []int // 0: the node starts later
		want     uint64
	}{
		{supports: []int{newer}, want: newer},
		{supports: []int{newer, newer, newer}, want: newer},
		{supports: []int{older, newer, newer}, want: older},
		{supports: []int{newer, newer, 0}, want: newer},
	} {
		t.Run(fmt.Sprint(test.supports), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := newMixed(t, test.supports...)
				for i := range c.Nodes {
					n := c.Node(i)
					if n == nil {
						continue
					}
					if err := n.ReadConsensus(clustertest.Context(t)); err != nil ||
						n.Stats().FeatureLevel != test.want {
						t.Errorf("node %d is ready at level %d, want %d; %v", i, n.Stats().FeatureLevel, test.want, err)
					}
				}

				if last := len(c.Nodes) - 1; c.Node(last) == nil {
					err := c.tryStart(last, older)
					wantOutdated(t, "an initial member that starts late", err)
					if !errors.Is(err, skiff.ErrPeerRefused) {
						t.Errorf("it was admitted: %v, want ErrPeerRefused", err)
					}
					c.restart(last, newer)
					c.WaitReady()
				}
			})
		})
	}
}

// Members that cannot decompress would stop at a compressed value, so the leader waits for their
// upgrade.
func TestCompressionStartsAtItsLevel(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		levels := command.SupportedLevels[:command.LevelCompression-1]
		c := clustertest.Prepare(t, 3, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.PlayVersion(levels) }
		c.StartAll()

		levels = command.SupportedLevels
		for i := range c.Nodes {
			c.Stop(i)
			c.Start(i)
			c.WaitReady()
			time.Sleep(time.Minute) // the leader raises the level as far as it can

			require.NoError(t, c.Node(i).DB().Cluster().TransferLeadership(t.Context(), c.Addrs[i]))
			clustertest.MustPut(t, c.Node(i).DB(), fmt.Sprint("upgraded", i+1), strings.Repeat("text", 10_000))
		}

		if got := clustertest.CompressedKeys(t, c.Node(0).DB()); got != "upgraded3" {
			t.Errorf("got the compressed keys %q, want only the last one", got)
		}
	})
}
