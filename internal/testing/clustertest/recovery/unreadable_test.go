package recovery_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// onBadSectors returns a cluster on simulated disks, in which the key "k" is in an SSTable and is
// never cached.
func onBadSectors(t *testing.T) (c corruptibleCluster, value string) {
	c = corruptibleCluster{clustertest.OnDisks(t, 3, 1)}
	c.Options.SnapshotInterval, c.Options.TrailingLogs = time.Hour, 1000
	c.Options.StateOptions = &opt.Options{BlockCacher: opt.NoCacher}
	c.StartAll()
	value = c.Put(0, "k")
	for i := range 3 {
		require.NoError(t, c.Node(i).ReadConsensus(t.Context()))
		require.NoError(t, c.Node(i).DB().CompactRange(util.Range{}))
	}
	return c, value
}

// An unreadable sector is repaired like a checksum error, regardless of which operation detects it.
func TestBadSectorIsRepaired(t *testing.T) {
	t.Parallel()
	for name, find := range map[string]func(*testing.T, corruptibleCluster, int){
		"a read": func(t *testing.T, c corruptibleCluster, i int) {
			_, err := c.Node(i).DB().Get([]byte("k"), nil)
			if !errors.Is(err, skiff.ErrCorrupt) || !errors.Is(err, skiff.ErrReadFailed) || !errors.Is(err, syscall.EIO) {
				t.Errorf("%v, want ErrCorrupt, ErrReadFailed and EIO", err)
			}
		},
		"a conditional write": func(t *testing.T, c corruptibleCluster, i int) {
			if _, err := c.Node(c.WaitLeader()).DB().WriteIf(t.Context(), nil,
				skiff.IfValue([]byte("k"), nil)); !errors.Is(err, skiff.ErrConflict) {
				t.Errorf("got %v, want ErrConflict", err)
			}
			if err := c.WantStopped(i); !errors.Is(err, skiff.ErrCorrupt) {
				t.Errorf("the node has stopped with %v, want ErrCorrupt", err)
			}
		},
		"a compaction": func(t *testing.T, c corruptibleCluster, i int) {
			c.Put(i, "a")
			c.Put(i, "z")
			_ = c.Node(i).DB().CompactRange(util.Range{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c, value := onBadSectors(t)
				i := c.Follower()
				events := c.Node(i).Subscribe(10, skiff.KindDamaged)

				c.Disks[i].FailTables("", syscall.EIO)
				find(t, c, i)
				if e := clustertest.NextOf[skiff.Damaged](t, events); !strings.Contains(e.Err.Error(), ".ldb") {
					t.Errorf("the event has %v, want text with '.ldb'", e.Err)
				}

				_ = c.Node(i).Stop(t.Context()) // goleveldb may return the error of its compaction
				c.Forget(i)
				c.Disks[i].FailTables("", nil) // new files get other sectors
				if c.restart(i) == nil {
					t.Error("the restart did not repair the node")
				}
				clustertest.WantValue(t, c.Node(i).DB(), "k", value)
			})
		})
	}
}

// Shared storage is temporarily offline, so no replica is a healthy source. The damage records must
// clear by themselves, but only once the disks work again.
func TestTransientReadErrorsOnAllNodes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, value := onBadSectors(t)
		wantDamage := func(want bool) {
			t.Helper()
			time.Sleep(30 * time.Second)
			for i := range 3 {
				if s := c.Node(i).Stats(); (s.Damage != "") != want || !want && s.State == skiff.StateWeakened {
					t.Errorf("node %d is %s, with the damage %q; want damage: %t, and not weakened without it",
						i, s.State, s.Damage, want)
				}
			}
		}

		for i := range 3 {
			c.Disks[i].FailTables("", syscall.EIO)
			_, _ = c.Node(i).DB().Get([]byte("k"), nil)
		}
		wantDamage(true)

		for i := range 3 {
			c.Disks[i].FailTables("", nil)
		}
		wantDamage(false)

		if c.restart(0) != nil {
			t.Error("the damage is still recorded in the data directory")
		}
		clustertest.WantValue(t, c.Node(0).DB(), "k", value)
	})
}

// After its damage has cleared, a node needs no repair, and LeaveOnStop applies again.
func TestLeaveOnStopAfterTransientDamage(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := onBadSectors(t)
		i := c.Follower()
		c.Options.LeaveOnStop = true
		c.restart(i)

		events := c.Node(i).Subscribe(10, skiff.KindRepairable)
		c.Disks[i].FailTables("", syscall.EIO)
		_, _ = c.Node(i).DB().Get([]byte("k"), nil)
		clustertest.NextOf[skiff.Repairable](t, events)

		c.Disks[i].FailTables("", nil)
		time.Sleep(time.Minute)
		c.Stop(i)
		if members := c.Node(c.WaitLeader()).Stats().Peers; len(members) != 2 {
			t.Errorf("the members are %v, want exactly 2", members)
		}
	})
}

// A restore loses writes, so the only member advises it only for a read error that stays.
func TestUnreadableSingleNodeAdvisesRestart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		log := make(repairLog, 1)
		c := clustertest.OnDisks(t, 1, 1)
		c.Options.StateOptions = &opt.Options{BlockCacher: opt.NoCacher}
		c.Options.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		c.StartAll()
		c.Put(0, "k")
		require.NoError(t, c.Node(0).DB().CompactRange(util.Range{}))

		c.Disks[0].FailTables("", syscall.EIO)
		_, _ = c.Node(0).DB().Get([]byte("k"), nil)

		const want = "check the disk and restart the node"
		select {
		case line := <-log:
			if !strings.Contains(line, want) || strings.Contains(line, "cannot be repaired") {
				t.Errorf("got the warning %q, want only the advice to %s", line, want)
			}
		case <-clustertest.Context(t).Done():
			t.Fatal("got no warning about the read error, want one")
		}
	})
}

// A start that cannot open the state store does not erase the record of earlier damage.
func TestFailedStartKeepsTheDamageRecord(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 1, nil)
		c.corruptAndDetect(t, 0)
		c.Stop(0)

		manifests, _ := filepath.Glob(filepath.Join(c.DirOf(0), "state", "*", "MANIFEST-*"))
		aside := filepath.Join(t.TempDir(), "manifest")
		require.NoError(t, os.Rename(manifests[0], aside))
		if err := c.NewNode(0).Start(t.Context()); !errors.Is(err, skiff.ErrCorrupt) {
			t.Fatalf("without a manifest: got %v, want ErrCorrupt", err)
		}

		require.NoError(t, os.Rename(aside, manifests[0]))
		if c.Start(0).Stats().Damage == "" {
			t.Error("the damage was forgotten")
		}
	})
}

// A checksum error stays recorded while the node runs, even if a later read succeeds, because the
// disk cannot be trusted.
func TestChecksumErrorDoesNotClear(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 1, nil)
		c.corruptAndDetect(t, 0)()
		time.Sleep(time.Minute)
		if c.Node(0).Stats().Damage == "" {
			t.Error("the damage record was cleared")
		}
	})
}

// SSTables are deleted while a node runs. The node reports the damage, a retried backup succeeds on
// another node, and a restart repairs the node.
func TestDeletedTableIsRepaired(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := newCorruptibleCluster(t, 3, func(o *skiff.Options) { o.StateOptions.OpenFilesCacheCapacity = 1 })
		events := c.Node(0).Subscribe(10, skiff.KindDamaged, skiff.KindRepairable)

		synctest.Wait()
		tables, _ := filepath.Glob(filepath.Join(c.DirOf(0), "state", "*", "*.ldb"))
		for _, table := range tables {
			if data, _ := os.ReadFile(table); strings.Contains(string(data), "value of "+rottingKey(damagedKey)) {
				require.NoError(t, os.Remove(table))
			}
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cluster := clustertest.DialFrom(t, c.Cluster, c.Addrs[0]).Cluster()
		if _, err := cluster.Backup(ctx, io.Discard); !errors.Is(err, skiff.ErrCorrupt) || !errors.Is(err, skiff.ErrViewLost) {
			t.Errorf("the first backup: %v, want an error after which it can begin again", err)
		}
		if report, err := cluster.Backup(ctx, io.Discard); err != nil || report.Keys != rottingKeys {
			t.Errorf("the second backup: got %+v, %v; want %d keys", report, err, rottingKeys)
		}

		if e := clustertest.NextOf[skiff.Damaged](t, events); !strings.Contains(e.Err.Error(), ".ldb: is missing") {
			t.Errorf("the event has %v, want text with '.ldb: is missing'", e.Err)
		}
		clustertest.NextOf[skiff.Repairable](t, events)
		if c.restart(0) == nil {
			t.Error("the restart did not repair the node")
		}
		c.WantSameState()
	})
}
