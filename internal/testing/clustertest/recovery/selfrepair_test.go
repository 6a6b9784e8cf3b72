package recovery_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"testing/synctest"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// corruptibleCluster is a cluster on real directories, whose SSTables a test can corrupt while it runs.
type corruptibleCluster struct{ *clustertest.Cluster }

// damagedKey is in a block without system keys, so the state store still opens.
const rottingKeys, damagedKey = 2000, 1000

func rottingKey(i int) string { return fmt.Sprintf("key-%04d", i) }

func newCorruptibleCluster(t *testing.T, size int, change func(*skiff.Options)) corruptibleCluster {
	c := corruptibleCluster{clustertest.New(t, size, func(o *skiff.Options) {
		o.TrailingLogs = 5
		o.StateOptions = &opt.Options{BlockCacher: opt.NoCacher, Compression: opt.NoCompression, CompactionTableSize: 32 << 10}
		if change != nil {
			change(o)
		}
	})}

	var b leveldb.Batch
	for i := range rottingKeys {
		b.Put([]byte(rottingKey(i)), []byte("value of "+rottingKey(i)+strings.Repeat(".", 40)))
	}
	require.NoError(t, c.Node(0).DB().Write(&b, nil))

	for i := range size {
		require.NoError(t, c.Node(i).ReadConsensus(t.Context()))
		require.NoError(t, c.Node(i).DB().CompactRange(util.Range{}))
	}
	return c
}

// corrupt corrupts one byte of a key's value in node i's SSTable, and returns a function that undoes
// that.
func (c corruptibleCluster) corrupt(t *testing.T, i, key int) (undo func()) {
	t.Helper()
	require.NoError(t, c.Node(i).DB().CompactRange(util.Range{}))
	synctest.Wait() // until replaced tables are removed
	tables, _ := filepath.Glob(filepath.Join(c.DirOf(i), "state", "*", "*.ldb"))
	for _, table := range tables {
		data, err := os.ReadFile(table)
		if at := strings.Index(string(data), "value of "+rottingKey(key)); err == nil && at >= 0 {
			overwrite(t, table, int64(at), 'V')
			return func() { overwrite(t, table, int64(at), 'v') }
		}
	}
	t.Fatal("no table has the key")
	return nil
}

// corruptAndDetect corrupts a running node's state store, and makes a read that detects the damage.
func (c corruptibleCluster) corruptAndDetect(t *testing.T, i int) (undo func()) {
	t.Helper()
	undo = c.corrupt(t, i, damagedKey)
	if _, err := c.Node(i).DB().Get([]byte(rottingKey(damagedKey)), nil); !errors.Is(err, skiff.ErrCorrupt) {
		t.Fatalf("the read of the damaged key: got %v, want ErrCorrupt", err)
	}
	return undo
}

// restart restarts node i, and returns its Repaired event, or nil if it emitted no such event.
func (c corruptibleCluster) restart(i int) *skiff.Repaired {
	c.Stop(i)
	n := c.NewNode(i)
	events := n.Subscribe(1, skiff.KindRepaired)
	require.NoError(c.T, n.Start(c.OnDisk(i, clustertest.Context(c.T))))
	c.Nodes[i] = n
	if len(events.C) == 0 {
		return nil
	}
	return new((<-events.C).(skiff.Repaired))
}

// A function that ignores its context makes the node fail. Either way, the next start repairs it.
func TestRunAsksForRepair(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, ignoresContext := range map[string]bool{"returns": false, "ignores its context": true} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := newCorruptibleCluster(t, 3, nil)
				c.Stop(0)
				c.Nodes[0] = c.NewNode(0)

				err := c.Nodes[0].Run(t.Context(), func(ctx context.Context) error {
					c.corruptAndDetect(t, 0)
					<-ctx.Done()
					if ignoresContext {
						time.Sleep(2 * time.Minute)
					}
					return nil
				})

				if !errors.Is(err, skiff.ErrCorrupt) || errors.Is(err, skiff.ErrFailed) != ignoresContext {
					t.Errorf("Run returned %v; want ErrCorrupt, and ErrFailed: %t", err, ignoresContext)
				}
				if c.restart(0) == nil {
					t.Error("the next start repaired nothing")
				}
			})
		})
	}
}

func TestDamagedReplicaReportsAndRepairsItself(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, choose := range map[string]func(*clustertest.Cluster) int{
		"follower": (*clustertest.Cluster).Follower,
		"leader":   (*clustertest.Cluster).WaitLeader,
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := newCorruptibleCluster(t, 3, nil)
				i := choose(c.Cluster)
				events, others := c.Node(i).Subscribe(100, skiff.KindDamaged, skiff.KindRepairable),
					c.Node((i+1)%3).Subscribe(10, skiff.KindReadmitted)

				c.corruptAndDetect(t, i)
				if e := clustertest.NextOf[skiff.Damaged](t, events); !errors.Is(e.Err, skiff.ErrCorrupt) ||
					!strings.Contains(e.Err.Error(), ".ldb") {
					t.Errorf("the event has %v, want ErrCorrupt with '.ldb'", e.Err)
				}
				clustertest.NextOf[skiff.Repairable](t, events)
				time.Sleep(3 * time.Second)
				s := c.Node(i).Stats()
				if !s.Ready || s.State != skiff.StateWeakened {
					t.Errorf("got state %s, ready: %t; want weakened and ready", s.State, s.Ready)
				}
				if s.Damage == "" {
					t.Error("got no damage in Stats, want some")
				}
				if identity := c.Identity(i); !strings.Contains(identity, ".ldb") {
					t.Errorf("got the identity %s, want the damaged .ldb file in it", identity)
				}
				c.Put(i, "meanwhile")

				if c.restart(i) == nil || c.Node(i).Stats().Damage != "" {
					t.Fatalf("after the restart: got damage %q, want a Repaired event and no damage", c.Node(i).Stats().Damage)
				}
				c.Put(i, "after")
				c.WantSameState()
				c.WantOneState(i)
				if len(others.C) > 0 {
					t.Error("the node was readmitted")
				}
			})
		})
	}
}

// repairLog receives the log lines that say why a node is not repaired. It drops them while full.
type repairLog chan string

func (l repairLog) Write(line []byte) (int, error) {
	if text := string(line); strings.Contains(text, "damaged state") || strings.Contains(text, "cannot be read") {
		select {
		case l <- text:
		default:
		}
	}
	return len(line), nil
}

// The only member of a cluster promises no repair, and advises restoring a backup.
func TestDamagedSingleNodeAdvisesRestore(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		log := make(repairLog, 1)
		c := newCorruptibleCluster(t, 1, func(o *skiff.Options) {
			o.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		})
		c.corruptAndDetect(t, 0)
		select {
		case line := <-log:
			for _, want := range []string{"cannot be repaired", "no other member has a copy", "restore a backup"} {
				if !strings.Contains(line, want) {
					t.Errorf("got the warning %q, want %q in it", line, want)
				}
			}
		case <-clustertest.Context(t).Done():
			t.Fatal("got no warning about the repair, want one")
		}
	})
}

// A damaged node emits Repairable only when the cluster has a quorum without it. Two damaged nodes
// do not count on each other, so they restart in sequence.
func TestTwoDamagedReplicasRestartInSequence(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, nil)
		first, second := c.Node(0).Subscribe(10, skiff.KindRepairable), c.Node(1).Subscribe(10, skiff.KindRepairable)

		c.Stop(2)
		c.corruptAndDetect(t, 0)
		c.corruptAndDetect(t, 1)
		time.Sleep(10 * time.Second)
		if len(first.C)+len(second.C) > 0 {
			t.Fatal("repairable without a healthy member")
		}

		c.Start(2)
		clustertest.NextOf[skiff.Repairable](t, first)
		time.Sleep(10 * time.Second)
		if len(second.C) > 0 {
			t.Fatal("both would restart at once")
		}

		if e := c.restart(0); e == nil || e.Source != c.Addrs[2] {
			t.Fatalf("got repair %+v, want one from node 2", e)
		}

		clustertest.NextOf[skiff.Repairable](t, second)
		if c.restart(1) == nil {
			t.Fatal("the second one is not repaired")
		}
		c.WantSameState()
	})
}

// A node whose state store does not open fetches the state from another member, even without a
// leader. The source may be behind the node's Raft log or far ahead of it.
func TestStateThatDoesNotOpenIsRepaired(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, source := range []string{"behind", "ahead"} {
		t.Run(source, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := newCorruptibleCluster(t, 3, clustertest.ManualSnapshots)
				damaged, from, third := 0, 1, 2
				stopped := map[string]int{"behind": from, "ahead": damaged}[source]
				c.StopAbruptly(stopped)
				c.StopAbruptly(third)
				c.Start(third) // a later term
				value := c.Put(third, "late")
				c.StopAbruptly(third)
				c.StopAbruptly(damaged + from - stopped)

				manifests, _ := filepath.Glob(filepath.Join(c.DirOf(damaged), "state", "*", "MANIFEST-*"))
				require.NoError(t, os.Remove(manifests[0]))
				if err := c.NewNode(damaged).Start(t.Context()); !errors.Is(err, skiff.ErrCorrupt) {
					t.Fatalf("without a source: got %v, want ErrCorrupt", err)
				}

				c.Start(from)
				c.Start(damaged)
				clustertest.WantValue(t, c.Node(damaged).DB(), "late", value) // these two are the quorum
				c.Start(third)
				c.WantSameState()
				c.WantOneState(damaged)
			})
		})
	}
}

// After a snapshot transfer, only the state store records what the node has acknowledged. If that
// store does not open, the node refuses a repair. It returns with an empty data directory, as the
// error advises.
func TestNoRepairWithAnEmptyLog(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.NewLaggard(t, 1<<20, func(*skiff.Options) {})
		c.Net.Heal()
		c.WaitInstalled(c.Away)
		synctest.Wait() // until raft has finished the installation
		if s := c.Node(c.Away).Stats(); s.LastIndex != s.SnapshotIndex {
			t.Fatalf("the log ends at %d, want the snapshot's index %d", s.LastIndex, s.SnapshotIndex)
		}

		c.StopAbruptly(c.Away)
		manifests, _ := filepath.Glob(filepath.Join(c.DirOf(c.Away), "state", "*", "MANIFEST-*"))
		require.NoError(t, os.Remove(manifests[0]))
		if err := c.NewNode(c.Away).Start(t.Context()); !errors.Is(err, skiff.ErrCorrupt) ||
			!strings.Contains(err.Error(), "the log is empty") {
			t.Fatalf("Start returns %v, want ErrCorrupt with 'the log is empty'", err)
		}

		c.Wipe(c.Away)
		c.Start(c.Away)
		c.WaitReady()
		c.WantSameState()
	})
}

// After a repair, the node's state is ahead of the entries that the leader sends next, and its Raft
// log is empty. The leader continues from that state, and sends no snapshot.
func TestRepairedNodeNeedsNoSnapshot(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, func(o *skiff.Options) { o.TrailingLogs = 150 })
		leader, i := c.WaitLeader(), c.Follower()
		for n := range 200 { // so that the leader's log does not start at index 1
			c.Put(leader, fmt.Sprint(n))
		}
		c.Snapshot(leader)

		c.corruptAndDetect(t, i)
		c.Stop(i)
		for n := range 100 {
			c.Put(leader, fmt.Sprint(n))
		}

		snapshots := c.Start(i).Subscribe(1, skiff.KindSnapshotReceived)
		clustertest.WantValue(t, c.Node(i).DB(), "after", c.Put(leader, "after"))
		if len(snapshots.C) > 0 || c.Node(i).Stats().Damage != "" {
			t.Errorf("got %d snapshots and damage %q, want neither", len(snapshots.C), c.Node(i).Stats().Damage)
		}
	})
}

// A node with LeaveOnStop does not leave when it restarts for a repair, because peers send their
// state only to members.
func TestRestartForRepairDoesNotLeave(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, func(o *skiff.Options) { o.LeaveOnStop = true })
		i := c.Follower()
		events := c.Node(i).Subscribe(10, skiff.KindRepairable)
		c.corruptAndDetect(t, i)
		clustertest.NextOf[skiff.Repairable](t, events)
		c.restart(i)
		if s := c.Node(i).Stats(); s.Damage != "" || len(s.Peers) != 3 {
			t.Errorf("got %d members and damage %q, want all 3 and no damage", len(s.Peers), s.Damage)
		}
	})
}

// Of two damaged nodes, the first in line ignores its Repairable event. The second node eventually
// stops waiting for it.
func TestDamagedNodeDoesNotWaitForeverForAnother(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, func(o *skiff.Options) { o.HeartbeatTimeout = 2 * time.Second })
		events := c.Node(1).Subscribe(10, skiff.KindRepairable)
		c.corruptAndDetect(t, 0)
		c.corruptAndDetect(t, 1)

		time.Sleep(time.Minute)
		if len(events.C) > 0 {
			t.Error("both nodes would restart together")
		}

		time.Sleep(90 * time.Second)
		if len(events.C) == 0 {
			t.Error("the second node still waits")
		}
	})
}

// A repair refuses a source that is so far behind that the node would lose entries which it has
// acknowledged.
func TestSourceBehindTheLogIsNotUsed(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, nil)
		c.Stop(1)
		for i := range 20 {
			c.Put(0, fmt.Sprint(i))
		}
		c.Truncate(0)

		c.corruptAndDetect(t, 0)
		c.StopAbruptly(2)
		c.Stop(0)
		c.Start(1)

		n := c.NewNode(0)
		warnings := n.Subscribe(100, skiff.KindWarning)
		require.NoError(t, n.Start(t.Context()))
		c.Nodes[0] = n
		if err := awaitText(t, warnings, "was not repaired"); !strings.Contains(err.Error(), "lacks entries") {
			t.Errorf("got the warning %v, want 'lacks entries' in it", err)
		}
	})
}

func awaitText(t *testing.T, events *skiff.Subscription, text string) error {
	t.Helper()
	for {
		if w := clustertest.NextOf[skiff.Warning](t, events); strings.Contains(w.Err.Error(), text) {
			return w.Err
		}
	}
}

func TestAtMostThreeRepairsInADay(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, nil)
		for round := range 4 {
			c.WaitReady()
			c.corruptAndDetect(t, 0)
			if repaired := c.restart(0) != nil; repaired != (round < 3) {
				t.Fatalf("round %d: repaired: got %v, want true only in the first three rounds", round, repaired)
			}
		}

		for i := range 3 {
			c.Stop(i)
		}
		time.Sleep(24 * time.Hour)
		c.Start(1)
		if c.restart(0) == nil {
			t.Error("not repaired on the next day")
		}
	})
}

// Without a source, a damaged node starts with its existing state. It clears the damage record once
// an operator has restored the file.
func TestDamageOfTheOnlyNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 1, nil)
		undo := c.corruptAndDetect(t, 0)
		for _, damaged := range []bool{true, false} {
			c.restart(0)
			time.Sleep(5 * time.Second)
			if s := c.Node(0).Stats(); !s.Ready || (s.Damage != "") != damaged || strings.Contains(c.Identity(0), "damage") != damaged {
				t.Errorf("got ready: %t, damage %q, identity %s; want ready, and damage in both: %t",
					s.Ready, s.Damage, c.Identity(0), damaged)
			}
			undo()
		}
	})
}

func TestClientReadsAroundDamage(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, nil)
		key := []byte(rottingKey(damagedKey))
		reads := map[string]func(*skiff.DB) error{
			"get": func(db *skiff.DB) error { _, err := db.Get(key, nil); return err },
			"view": func(db *skiff.DB) error {
				return db.View(t.Context(), func(tx *skiff.Tx) error { _, err := tx.Get(key); return err })
			},
		}

		for i := range 3 {
			c.corrupt(t, i, damagedKey)
			for name, read := range reads {
				db := clustertest.DialFrom(t, c.Cluster, c.Addrs[0])
				if err := read(db); errors.Is(err, skiff.ErrCorrupt) != (i == 2) || err != nil && i < 2 {
					t.Errorf("%s with %d damaged nodes: got %v, want ErrCorrupt if all 3 are damaged, and nil otherwise", name, i+1, err)
				}
			}
		}
	})
}

// The scrub finds damage in a key that is never read, even if the node restarts more often than
// ScrubInterval.
func TestScrubFindsDamageAcrossRestarts(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for interval, found := range map[time.Duration]bool{20 * time.Minute: true, -1: false} {
		clustertest.Bubble(t, func(t *testing.T) {
			c := newCorruptibleCluster(t, 1, func(o *skiff.Options) { o.ScrubInterval, o.HeartbeatTimeout = interval, 10*time.Second })
			c.corrupt(t, 0, rottingKeys-1)
			for range 10 {
				c.restart(0)
				time.Sleep(3 * time.Minute)
			}
			if damage := c.Node(0).Stats().Damage; strings.Contains(damage, ".ldb") != found {
				t.Errorf("with an interval of %v: got damage %q, want a .ldb file in it: %t", interval, damage, found)
			}
		})
	}
}

// The node loses power at each disk operation of a repair, and repairs itself at the next start.
func TestCrashAtEachStepOfARepair(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	step := 7
	if testmode.Deep() {
		step = 1
	}
	clustertest.Bubble(t, func(t *testing.T) {
		seed := clustertest.Seed(t)
		c := clustertest.OnDisks(t, 3, seed)
		c.Options.TrailingLogs = 1000 // a snapshot from the leader would leave the log empty
		c.StartAll()

		for n, crashed := 1+int(seed%uint64(step)), true; crashed; n += step {
			value := c.Put(0, "k")
			clustertest.WantValue(t, c.Node(0).DB(), "k", value)
			c.Stop(0)
			c.Start(0) // writes the journal to a table
			c.Stop(0)

			disk := c.Disks[0]
			disk.CorruptTables()
			disk.CrashAfter(n)
			node := c.NewNode(0)
			crashed = node.Start(c.OnDisk(0, t.Context())) != nil
			disk.CrashAfter(0)
			_ = node.Stop(testhook.Crash())

			if c.Start(0).Stats().Damage != "" {
				t.Fatalf("after a crash at operation %d: got damage %q, want none", n, c.Node(0).Stats().Damage)
			}
			clustertest.WantValue(t, c.Node(0).DB(), "k", value)
			c.WantSameState()
		}
	})
}

// A node starts once without its volume mounted, and then again with it. It stops with
// ErrNodeReplaced, and the error explains the fix.
func TestReplacedNodeErrorHasAdvice(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value, dir := c.Put(0, "k"), c.DirOf(2)

		c.Stop(2)
		require.NoError(t, os.Rename(dir, dir+".volume"))
		c.Start(2)
		c.WaitReady()

		c.Stop(2)
		require.NoError(t, errors.Join(os.Rename(dir, dir+".empty"), os.Rename(dir+".volume", dir)))
		c.Start(2)
		err := c.WantStopped(2)
		if !errors.Is(err, skiff.ErrNodeReplaced) || !strings.Contains(err.Error(), "without the volume") ||
			!strings.Contains(err.Error(), "move this directory away") {
			t.Fatalf("got %v, want ErrNodeReplaced with 'without the volume' and 'move this directory away'", err)
		}

		c.Stop(2)
		require.NoError(t, os.Rename(dir, dir+".old"))
		clustertest.WantValue(t, c.Start(2).DB(), "k", value)
	})
}

// A process without a certificate responds at a member's address. Even with AllowPlain, a repair
// must not install its state.
func TestRepairNeverFallsBackToPlaintext(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const damaged, plain, trusted = 0, 1, 2
		c, ca := newCorruptibleCluster(t, 3, nil), clustertest.NewAuthority(t)
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i != plain {
				o.TLS = ca.MemberTLS(c.Addrs[i])
				o.TLS.AllowPlain = true
			}
		}

		c.corruptAndDetect(t, damaged)
		c.Stop(trusted)
		if e := c.restart(damaged); e != nil {
			t.Fatalf("repaired from %s, which has no certificate", e.Source)
		}

		events := c.Node(damaged).Subscribe(1, skiff.KindRepairable)
		c.Start(trusted)
		if e := clustertest.NextOf[skiff.Repairable](t, events); e.Source != c.Addrs[trusted] {
			t.Errorf("would repair from %s, want the trusted node %s", e.Source, c.Addrs[trusted])
		}
		if e := c.restart(damaged); e == nil || e.Source != c.Addrs[trusted] {
			t.Errorf("got repair %+v, want one from the trusted node", e)
		}
	})
}

// A repair takes the most recent state, so that the node's stale reads do not go back in time.
func TestRepairPrefersTheMostRecentSource(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const damaged, lagging, recent = 0, 1, 2
		c := newCorruptibleCluster(t, 3, clustertest.ManualSnapshots)
		c.Stop(lagging)
		value := c.Put(damaged, "late")
		clustertest.WantValue(t, c.Node(recent).DB(), "late", value)

		c.corruptAndDetect(t, damaged)
		c.StopAbruptly(damaged)
		c.Net.Partition([]string{c.Addrs[lagging]}, []string{c.Addrs[recent]})
		warnings := c.Start(lagging).Subscribe(100, skiff.KindWarning)

		if e := c.restart(damaged); e == nil || e.Source != c.Addrs[recent] {
			t.Errorf("got repair %+v, want one from the most recent replica", e)
		}
		clustertest.WantValue(t, c.Node(damaged).DB().WithConsistency(skiff.StaleReads), "late", value)

		for synctest.Wait(); len(warnings.C) > 0; {
			if w := (<-warnings.C).(skiff.Warning); strings.Contains(w.Err.Error(), "repair") {
				t.Errorf("the source that was not chosen warns: %v", w.Err)
			}
		}
	})
}

// The leader has the last intact copy, so it must stay a member.
func TestLeaveOnStopBesideDamagedVoter(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 2, func(o *skiff.Options) { o.LeaveOnStop = true })
		leader, damaged := c.WaitLeader(), c.Follower()
		c.corruptAndDetect(t, damaged)
		clustertest.Until(t, "the damaged node is weakened", func() bool {
			return c.Node(damaged).State() == skiff.StateWeakened
		})

		c.Stop(leader)

		if members := c.Node(damaged).Stats().Peers; len(members) != 2 {
			t.Errorf("the members are %v, want both nodes", members)
		}
	})
}
