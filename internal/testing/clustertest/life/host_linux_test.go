package life_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/descriptors/exhaust"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These tests do what host programs do to their process, so none of them is parallel.

// flushOften makes each value of Cluster.Fill cause a flush, and soon a compaction and a new manifest.
func flushOften(o *skiff.Options) {
	o.StateOptions = &opt.Options{WriteBuffer: 64 << 10, CompactionL0Trigger: 2, MaxManifestFileSize: 1}
}

// Flushes, compactions, log rotations and a snapshot transfer run during a spike of connections.
func TestBriefLackOfDescriptors(t *testing.T) {
	testmode.OnlyFull(t)
	c := clustertest.NewLaggard(t, 1<<20, flushOften)
	defer exhaust.Repeatedly(t)()
	c.Net.Heal()
	c.WaitInstalled(c.Away)
	for range 3 {
		c.Fill(c.Leader, 4<<20)
		c.Truncate(c.Leader)
	}
	c.WantEverywhere("after", c.Put(c.Away, "after"))
	for _, n := range c.Nodes {
		if err, damage := n.Err(), n.Stats().Damage; err != nil || damage != "" {
			t.Errorf("%s: got %v and the damage %q, want neither", n.Address(), err, damage)
		}
	}
}

// While a node waits for a descriptor, Stats returns, and names the cause.
func TestStatsWithoutDescriptors(t *testing.T) {
	testmode.OnlyDeep(t) // the node waits with a mutex, which stops a fake clock
	c := clustertest.New(t, 1, func(o *skiff.Options) {
		o.StateOptions = &opt.Options{WriteBuffer: 64 << 10, OpenFilesCacher: opt.NoCacher}
	})
	c.Snapshot(0)
	c.Fill(0, 1<<20)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer exhaust.Now(t)()
	writer.Go(func() {
		if err := c.Node(0).DB().WithContext(t.Context()).Put(nil, payload.Incompressible(1<<20), nil); err != nil {
			t.Error(err)
		}
	})
	clustertest.Until(t, "the node is not ready", func() bool { return !c.Node(0).Stats().Ready })
	const want = "the disk hangs: the process has no file descriptor left"
	if s := c.Node(0).Stats(); !strings.HasPrefix(s.WaitingFor, want) || s.SnapshotIndex == 0 {
		t.Errorf("got %q and the snapshot index %d, want %q and an index", s.WaitingFor, s.SnapshotIndex, want)
	}
}

// Stats opens no table, even if none is cached.
func TestStatsNeedsNoDescriptor(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.StateOptions = &opt.Options{OpenFilesCacher: opt.NoCacher} })
		require.NoError(t, c.Node(0).DB().Cluster().SetPlacement(t.Context(), skiff.Placement{Voters: 3}))
		c.Snapshot(0)
		c.Stop(0)
		c.StartAll() // moves the snapshot's marker and the policy into a table
		synctest.Wait()
		c.Node(0).Stats()
		defer exhaust.Now(t)()
		begun := time.Now()
		if s := c.Node(0).Stats(); s.SnapshotIndex == 0 || s.Placement == nil || time.Since(begun) > time.Millisecond {
			t.Errorf("got the snapshot index %d and the plan %v after %v, want both at once",
				s.SnapshotIndex, s.Placement, time.Since(begun))
		}
	})
}

// A daemon starts its node as root, waits until it has caught up, and becomes the directory's owner.
func TestDropRoot(t *testing.T) {
	testmode.OnlyFull(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const nobody = 65534
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, func(o *skiff.Options) { flushOften(o); clustertest.ManualSnapshots(o) })
		require.NoError(t, errors.Join(os.Chown(c.Dir, nobody, nobody), os.Chmod(filepath.Dir(c.Dir), 0o755)))
		c.StartAll()
		c.Stop(2)
		c.Fill(0, 1<<20)
		c.WantSameState()
		c.Truncate(0, 1)
		c.Start(2)
		c.WaitInstalled(2)

		require.NoError(t, syscall.Seteuid(nobody))
		defer syscall.Seteuid(0)
		if _, err := os.Stat(c.Dir); err != nil {
			t.Skip("only root can reach TMPDIR")
		}
		c.Fill(0, 4<<20)
		c.WantEverywhere("after", c.Put(2, "after"))
		_, err := datadir.ReadIdentity(c.DirOf(0))
		require.NoError(t, err)
	})
}

func TestDiskSizeAfterChdir(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		t.Chdir(c.Dir)
		c.Dir = "relative"
		c.StartAll()
		t.Chdir("/")
		if c.Node(0).Stats().DiskSize == 0 {
			t.Error("got no disk size")
		}
	})
}
