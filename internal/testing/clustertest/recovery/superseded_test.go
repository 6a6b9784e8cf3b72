package recovery_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// history is a cluster with the default timing, and a backup of it.
type history struct {
	*clustertest.Cluster
	backup []byte
	value  string // of the key "k"
}

// remaker turns the stopped node i into the only member of a new cluster.
type remaker func(c *history, i int)

func newHistory(t *testing.T, size int) *history {
	return historyOf(clustertest.New(t, size, func(o *skiff.Options) { o.Timing = skiff.Timing{} }))
}

func historyOf(cluster *clustertest.Cluster) *history {
	c := &history{Cluster: cluster, value: cluster.Put(0, "k")}
	c.WantEverywhere("k", c.value)
	c.takeBackup(0)
	return c
}

func (c *history) takeBackup(i int) {
	var file bytes.Buffer
	_, err := c.Node(i).DB().Cluster().Backup(clustertest.Context(c.T), &file)
	require.NoError(c.T, err)
	c.backup = file.Bytes()
}

func (c *history) recover(i int) { c.Recover(i) }

func (c *history) restore(i int) {
	c.Wipe(i)
	_, err := backup.Restore(clustertest.Context(c.T), bytes.NewReader(c.backup), c.Addrs[i], c.DirOf(i))
	require.NoError(c.T, err)
}

// afterRecoveryAndRestore runs a test in a bubble for each way to make a new cluster.
func afterRecoveryAndRestore(t *testing.T, test func(t *testing.T, remake remaker)) {
	t.Parallel()
	for name, remake := range map[string]remaker{"recover": (*history).recover, "restore": (*history).restore} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) { test(t, remake) })
		})
	}
}

// replaceBy stops all nodes, and lets node i serve a new cluster.
func (c *history) replaceBy(i int, remake remaker) {
	c.T.Helper()
	for j := range c.Nodes {
		c.StopAbruptly(j)
	}
	remake(c, i)
	c.Start(i)
	c.WaitReady()
}

// rejoin restarts node i without its data, and with Join instead of Peers.
func (c *history) rejoin(i, through int) {
	c.Stop(i)
	c.Wipe(i)
	c.Joiners[i] = func(o *skiff.Options) { o.Join = c.AddrsOf(through) }
	c.Start(i)
}

// accepts reports whether node i acknowledges a write within 20 s.
func (c *history) accepts(i int) bool {
	ctx, cancel := context.WithTimeout(c.T.Context(), 20*time.Second)
	defer cancel()
	return c.Node(i).DB().WithContext(ctx).Put([]byte("probe"), nil, nil) == nil
}

func (c *history) wantServing(nodes ...int) {
	c.T.Helper()
	for _, i := range nodes {
		if !c.accepts(i) {
			reason := c.Node(i).WaitReady(clustertest.ShortContext(c.T))
			c.T.Fatalf("node %d accepts no write, want it to serve: %v", i, reason)
		}
	}
}

func (c *history) wantSuperseded(nodes ...int) {
	c.T.Helper()
	for _, i := range nodes {
		if c.accepts(i) {
			c.T.Fatalf("node %d of the old cluster accepts a write", i)
		}
		if err := c.Node(i).WaitReady(clustertest.ShortContext(c.T)); !isSuperseded(err) {
			c.T.Fatalf("node %d: got %v, want ErrPeersDisagree for a recovered cluster", i, err)
		}
	}
}

func isSuperseded(err error) bool {
	return errors.Is(err, skiff.ErrPeersDisagree) &&
		strings.Contains(err.Error(), "recovered or restored from this one")
}

// The lost majority boots beside the new cluster. It accepts no write, whoever restarts.
func TestReturningMajorityYields(t *testing.T) {
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 5)
		c.replaceBy(0, remake)

		c.Isolate(4) // a silent member must not delay the check for successors beyond the first election
		c.Start(1)
		c.Start(2)
		c.Start(3)
		c.wantSuperseded(1, 2, 3)

		c.Stop(0)
		c.Start(0) // its Peers are in a cluster that lists it
		c.wantServing(0)

		c.Stop(0)
		c.wantSuperseded(1)
		for i := 1; i <= 3; i++ {
			c.StopAbruptly(i)
			c.Start(i)
		}
		c.wantSuperseded(1, 2, 3)

		// A member that boots later has never seen the new cluster, but finds no quorum.
		c.Net.Heal()
		c.Start(4)
		if c.accepts(4) {
			t.Fatal("the late member accepts a write")
		}
		c.Start(0)
		c.wantSuperseded(4)
	})
}

// The old voters are close to each other, and could elect a leader before a distant node answers.
func TestReturningMajorityAwaitsDistantAnswer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		cluster := clustertest.PrepareTLS(t, clustertest.NewAuthority(t), 3)
		cluster.StartAll()
		c := historyOf(cluster)
		c.replaceBy(0, (*history).recover)

		for _, old := range c.AddrsOf(1, 2) {
			c.Net.SetLink(old, c.Addrs[0], memnet.Link{Delay: 150 * time.Millisecond})
			c.Net.SetLink(c.Addrs[0], old, memnet.Link{Delay: 150 * time.Millisecond})
		}
		c.Start(1)
		c.Start(2)
		c.wantSuperseded(1, 2)
	})
}

// The old majority cannot know of a new cluster that is down. It stops soon after that is back.
func TestRunningMajorityYields(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.replaceBy(0, remake)
		c.Stop(0)
		c.Start(1)
		c.Start(2)
		c.wantServing(1)

		c.Start(0)
		time.Sleep(3 * time.Second)
		if c.accepts(1) {
			t.Fatal("the old cluster accepts a write 3 s after the new one has started")
		}
		c.wantSuperseded(1, 2)
		c.wantServing(0)
	})
}

// A mistaken recovery stops the good majority once it has served. Emptying the recovered node does
// not undo that, so the operator recovers the good cluster, as the error says.
func TestMistakenRecoveryIsUndone(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.Stop(0)
		remake(c, 0)
		value := c.Put(1, "k")
		c.WantEverywhere("k", value)

		c.serveUnnoticed(0)
		time.Sleep(5 * time.Second)
		c.wantSuperseded(1, 2)

		c.rejoin(0, 1)
		c.wantSuperseded(1, 2)

		c.replaceBy(1, (*history).recover)
		c.rejoin(0, 1)
		c.rejoin(2, 1)
		c.wantServing(1, 2, 0)
		c.WantEverywhere("k", value)
		if id := c.Identity(1); strings.Contains(id, "superseded_by") {
			t.Errorf("the successor is still stored: %s", id)
		}
	})
}

// The recovered machine gets its old directory back, so it is no successor any more.
//
// Most programs exit when WaitReady fails, and are restarted. They never live to see a later check.
func TestStoredSuccessorIsDroppedBeforeWaitReadyFails(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 3)
		original := filepath.Join(t.TempDir(), "original")
		c.replaceBy(0, func(c *history, i int) {
			require.NoError(t, os.CopyFS(original, os.DirFS(c.DirOf(i))))
			c.recover(i)
		})
		c.Start(1)
		c.Start(2)
		c.wantSuperseded(1, 2)
		c.Stop(1)
		c.Stop(2)

		c.Stop(0)
		c.Wipe(0)
		require.NoError(t, os.Rename(original, c.DirOf(0)))
		c.Start(0)
		for _, old := range c.AddrsOf(1, 2) {
			c.Net.SetLink(old, c.Addrs[0], memnet.Link{Delay: 20 * time.Millisecond})
		}
		c.Start(1)
		require.NoError(t, c.Start(2).WaitReady(clustertest.Context(t)))
		c.wantServing(1, 2, 0)
		if id := c.Identity(2); strings.Contains(id, "superseded_by") {
			t.Errorf("the successor is still stored: %s", id)
		}
	})
}

// A removed machine is still in the others' Peers.
func TestRemovedMachineStopsNobody(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.Stop(0)
		c.Leave(1, 0)
		remake(c, 0)
		c.Joiners[0] = func(*skiff.Options) {}
		c.Start(0)
		c.wantServing(0)

		time.Sleep(3 * time.Minute)
		c.wantServing(1, 2)

		for i := 1; i <= 2; i++ {
			c.Stop(i)
			c.Start(i)
		}
		c.wantServing(1, 2, 0)
	})
}

// Node 3 was down during the removal, so its own configuration still has the machine.
func TestRemovedMachineStopsNoStaleMember(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 5)
		c.Stop(3)
		c.Stop(0)
		c.Leave(1, 0)
		remake(c, 0)
		c.Joiners[0] = func(*skiff.Options) {}
		c.Start(0)
		c.wantServing(0)

		// While no other member runs, it cannot know better.
		c.StopAbruptly(1)
		c.StopAbruptly(2)
		c.StopAbruptly(4)
		c.Start(3)
		c.wantSuperseded(3)

		// Three of the four voters are a quorum, so no leader exists that could tell node 3.
		c.Start(1)
		c.Start(2)
		c.wantServing(3, 1, 2, 0)
	})
}

// Beside a running cluster, a stale member is never superseded.
func TestStaleMemberBecomesReady(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 5)
		c.Stop(3)
		c.Stop(0)
		c.Leave(1, 0)
		remake(c, 0)
		c.Joiners[0] = func(*skiff.Options) {}
		c.Start(0)
		c.wantServing(0)

		for _, other := range c.AddrsOf(1, 2, 4) { // the removed machine answers first
			c.Net.SetLink(other, c.Addrs[3], memnet.Link{Delay: 50 * time.Millisecond})
		}
		require.NoError(t, c.Start(3).WaitReady(clustertest.Context(t)))
	})
}

// A member that has missed the join of the recovered machine does not overrule the others.
func TestStaleMemberDoesNotOverruleSuccessor(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 3)
		c.Stop(2)
		late := c.Add(clustertest.Standby)
		c.Join(0, late)
		c.WantEverywhere("k", c.Put(0, "k"))
		c.replaceBy(late, (*history).recover)

		c.Start(2)
		c.Start(0)
		c.Start(1)
		c.wantSuperseded(0, 1)
	})
}

// The new cluster is recovered in turn, on a node that has only joined it. The first cluster yields
// to that too.
func TestRecoveryOfRecoverySupersedes(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 5)
		c.replaceBy(0, remake)
		c.rejoin(1, 0)
		c.WaitReady()
		c.replaceBy(1, (*history).recover)

		c.Start(2)
		c.Start(3)
		c.Start(4)
		c.wantSuperseded(2, 3, 4)

		// A further recovery has the writes of its predecessor, even before it has served.
		c.Stop(1)
		c.Recover(1)
		c.Start(1)
		c.wantSuperseded(2)
		c.wantServing(1)
	})
}

// The new cluster is lost too, and is restored from its own backup. The first cluster yields to that.
func TestSecondRestoreSupersedes(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.replaceBy(0, remake)
		c.takeBackup(0)
		c.replaceBy(0, (*history).restore)

		c.Start(1)
		c.Start(2)
		c.wantSuperseded(1, 2)
		c.wantServing(0)
	})
}

// The backup is restored at a new address, and one of the old machines joins it.
func TestMemberOfRestoredClusterSupersedes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 3)
		restored := c.Reserve(func(*skiff.Options) {})
		c.replaceBy(restored, (*history).restore)
		c.rejoin(0, restored)
		c.WaitReady()

		c.Start(1)
		c.Start(2)
		c.wantSuperseded(1, 2)
	})
}

// A restored test cluster gets the address of a dead read replica of production.
func TestReusedReplicaAddressStopsNobody(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 3)
		replica := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), true })
		c.WaitReady()
		c.StopAbruptly(replica)

		restored := c.Reserve(func(*skiff.Options) {})
		c.restore(restored)
		c.Start(restored)
		c.wantServing(restored)
		for _, voter := range c.AddrsOf(0, 1, 2) {
			c.Net.Cut(voter, c.Addrs[replica])
		}
		c.rejoin(replica, restored)
		c.WaitReady()
		c.Net.Heal()

		time.Sleep(2 * time.Minute)
		c.wantServing(0, replica)
	})
}

// A restored test node has served, and is then relocated to the address of a dead read replica.
func TestRelocatedTrialStopsNobody(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 3)
		replica := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), true })
		c.WaitReady()
		c.StopAbruptly(replica)

		trial := c.Reserve(func(*skiff.Options) {})
		c.restore(trial)
		c.Start(trial)
		c.wantServing(trial)
		c.Stop(trial)

		_, err := skiff.Relocate(t.Context(), c.DirOf(trial), map[string]string{c.Addrs[trial]: c.Addrs[replica]})
		require.NoError(t, err)
		require.NoError(t, os.RemoveAll(c.DirOf(replica)))
		require.NoError(t, os.Rename(c.DirOf(trial), c.DirOf(replica)))
		c.Joiners[replica] = func(*skiff.Options) {}
		c.Start(replica)

		time.Sleep(10 * time.Second)
		c.wantServing(0)
		c.Leave(0, replica)
		c.wantServing(replica, 0)
	})
}

// The only voter needs no other member to be elected, or to commit.
func TestOnlyVoterYieldsToRecoveredReplica(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := historyOf(clustertest.New(t, 1, nil))
		replica := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), true })
		c.WaitReady()
		c.Joiners[replica] = func(*skiff.Options) {}
		c.replaceBy(replica, (*history).recover)

		c.Net.SetLink(c.Addrs[replica], c.Addrs[0], memnet.Link{Delay: 300 * time.Millisecond})
		c.Start(0)
		c.wantSuperseded(0)
	})
}

// An only voter that serves already stops itself, and does not serve after a restart.
func TestServingOnlyVoterStops(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newHistory(t, 1)
		replica := c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(0), true })
		c.WaitReady()
		c.Joiners[replica] = func(*skiff.Options) {}
		c.replaceBy(replica, (*history).recover)
		c.Stop(replica)
		c.Start(0)
		c.wantServing(0)

		c.Start(replica)
		if err := c.WantStopped(0); !isSuperseded(err) {
			t.Errorf("got %v, want ErrPeersDisagree for a recovered cluster", err)
		}

		c.Stop(0)
		c.Stop(replica)
		c.Start(0)
		c.wantSuperseded(0)
	})
}

// The recovered machine is lost, so the old cluster is recovered too. If the lost machine returns
// after all, it yields.
func TestWayOutIfRecoveredMachineIsLost(t *testing.T) {
	testmode.OnlyFull(t)
	afterRecoveryAndRestore(t, func(t *testing.T, remake remaker) {
		c := newHistory(t, 3)
		c.replaceBy(0, remake)
		c.Start(1)
		c.Start(2)
		c.wantSuperseded(1, 2)

		c.replaceBy(1, (*history).recover)
		c.rejoin(2, 1)
		c.WaitReady()
		c.WantEverywhere("k", c.value)
		c.wantServing(1, 2)

		c.Start(0)
		if c.accepts(0) {
			t.Error("the lost machine accepts a write")
		}
		c.wantServing(1, 2)
	})
}
