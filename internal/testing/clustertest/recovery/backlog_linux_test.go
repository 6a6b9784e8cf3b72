package recovery_test

import (
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const (
	// backlogSize fills segments of 1, 2 and 4 MiB, and begins a fourth.
	backlogSize, backlogFiles = 8 << 20, 4
	backlogWrites             = 128
	// afterTrim is a little more than a node takes to notice an unneeded backlog.
	afterTrim = 11 * time.Second
)

// newBacklog returns a cluster whose node 0 leads, has its data below dir, and keeps a backlog for
// node 2, which is down.
func newBacklog(t *testing.T, dir string) *clustertest.Cluster {
	c := clustertest.Prepare(t, 3, func(o *skiff.Options) {
		o.SnapshotBytes, o.TrailingLogs, o.DiskReserve = 256<<10, 4, 400<<20
	})
	c.ChangeNode = func(i int, o *skiff.Options) {
		if i == 0 {
			o.Dir = dir
		}
	}
	c.StartAll()

	// Node 0 gets the state by a transfer, so that its log starts with small segments.
	c.Stop(0)
	c.Fill(1, 5*backlogSize)
	c.Start(0)
	c.WaitReady()
	require.NoError(t, c.Node(0).DB().CompactRange(util.Range{}))
	require.NoError(t, c.Node(0).TransferLeadership(t.Context(), c.Addrs[0]))
	c.WantEverywhere("before", c.Put(0, "before"))

	c.Stop(2)
	for range backlogWrites {
		require.NoError(t, c.Node(0).DB().Put([]byte("hot"), payload.Incompressible(backlogSize/backlogWrites), nil))
	}
	time.Sleep(afterTrim)
	wantSegments(t, dir, backlogFiles)
	return c
}

func wantSegments(t *testing.T, dir string, want int) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "raft", "wal", "*.wal"))
	if err != nil || len(files) != want {
		t.Fatalf("the log has %d files, %v; want %d", len(files), err, want)
	}
}

// shrink resizes the disk, so that it has this many bytes free.
func (d smallDisk) shrink(free int64) {
	d.t.Helper()
	var stat syscall.Statfs_t
	require.NoError(d.t, syscall.Statfs(d.path, &stat))
	size := (stat.Blocks-stat.Bfree)*uint64(stat.Bsize) + uint64(free)
	require.NoError(d.t, syscall.Mount("tmpfs", d.path, "tmpfs", syscall.MS_REMOUNT, fmt.Sprint("size=", size)))
}

func TestBacklogGoesWhenTheDiskFills(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	for name, free := range map[string]int64{"three reserves": 1200 << 20, "no free byte": 0} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				d := newSmallDisk(t, 4096)
				dir := filepath.Join(d.path, "node")
				c := newBacklog(t, dir)

				d.shrink(free)
				time.Sleep(afterTrim)
				wantSegments(t, dir, 1)

				d.shrink(2 << 30)
				c.Start(2)
				c.WantEverywhere("after", c.Put(0, "after"))
			})
		})
	}
}

// Two leaders on one disk add up their reserves. Each may keep a quarter of the space above three
// times that sum.
func TestGroupsShareTheSpaceForBacklogs(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		const reserves = 3 * 2 * 400 << 20
		d := newSmallDisk(t, 4096)
		a, b := filepath.Join(d.path, "a"), filepath.Join(d.path, "b")
		newBacklog(t, a)
		newBacklog(t, b)

		d.shrink(reserves + 5*backlogSize)
		time.Sleep(afterTrim)
		wantSegments(t, a, backlogFiles)
		wantSegments(t, b, backlogFiles)

		d.shrink(reserves + 3*backlogSize)
		time.Sleep(afterTrim)
		wantSegments(t, a, 1)
		wantSegments(t, b, 1)
	})
}

func TestStopLeavesTheBacklogInPlace(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		dir := filepath.Join(newSmallDisk(t, 4096).path, "node")
		c := newBacklog(t, dir)

		c.Stop(0)
		time.Sleep(afterTrim)
		wantSegments(t, dir, backlogFiles-1) // the last snapshot removes one step, of 1 MiB

		c.Start(0)
		wantSegments(t, dir, backlogFiles-1)
		time.Sleep(afterTrim)
		wantSegments(t, dir, 1)
	})
}

func TestRepairFreesTheBacklog(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		d := newSmallDisk(t, 4096)
		dir := filepath.Join(d.path, "node")
		c := newBacklog(t, dir)

		c.StopAbruptly(0)
		volume, err := disk.Directory(dir).Open(c.Addrs[0], "")
		require.NoError(t, err)
		states, err := volume.State()
		require.NoError(t, err)
		current, err := states.Current()
		require.NoError(t, err)
		require.NoError(t, volume.Update(func(i *datadir.Identity) { i.DamagedState, i.Damage = current, "found by the scrub" }))
		require.NoError(t, volume.Close())

		d.shrink(5*backlogSize - 1<<20) // the copy needs the backlog's space
		if damage := c.Start(0).Stats().Damage; damage != "" {
			t.Errorf("the state was not repaired: %s", damage)
		}
		wantSegments(t, dir, 1)
	})
}

// countingLog counts the entries that are read.
type countingLog struct {
	raft.LogStore
	reads *atomic.Int64
}

func (l countingLog) GetLog(index uint64, entry *raft.Log) error {
	l.reads.Add(1)
	return l.LogStore.GetLog(index, entry)
}

func TestStartDoesNotReadTheBacklog(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		dir := filepath.Join(newSmallDisk(t, 4096).path, "node")
		c := newBacklog(t, dir)
		c.StopAbruptly(0)

		var reads atomic.Int64
		ctx := clustertest.WithStores(t.Context(), disk.Directory(dir), func(s *raftlog.Stores) {
			s.Log = countingLog{LogStore: s.Log, reads: &reads}
		})
		n := c.NewNode(0)
		require.NoError(t, n.Start(ctx))

		if got := reads.Load(); got > backlogWrites/2 {
			t.Errorf("Start has read %d entries, want at most half of the backlog's %d", got, backlogWrites)
		}
		require.NoError(t, n.Stop(context.Background()))
	})
}
