package cluster

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
	"github.com/skiffdb/skiff/test/lossfs"
)

// Lossy is a [Cluster] whose disks lose unsynced data in a crash, and can fail.
type Lossy struct{ *Cluster }

var _ nemesis.Disks = Lossy{}

// NewLossy is like New, but puts each node's data on a lossfs file system.
func NewLossy(t testing.TB, o Options) Lossy {
	t.Helper()
	if err := lossfs.Missing(); err != nil {
		t.Skip(err)
	}
	o.Disk = newLossyDisk
	return Lossy{New(t, o)}
}

// lossyDisk is a separate file system that holds the data directory.
type lossyDisk struct {
	t testing.TB
	*lossfs.FS
	path string
}

func newLossyDisk(t testing.TB, i int) Disk {
	t.Helper()
	path := t.TempDir()
	fs, err := lossfs.Mount(path, faults.Seed()+uint64(i))
	if err != nil {
		t.Fatal(err)
	}
	return &lossyDisk{t, fs, filepath.Join(path, "data")}
}

func (d *lossyDisk) Path() string { return d.path }

func (d *lossyDisk) Crash() error {
	what, err := d.FS.Crash()
	d.t.Log(what)
	return err
}

func (c Lossy) disk(i int) *lossyDisk { return c.node(i).disk.(*lossyDisk) }

// FillDisk implements nemesis.Disks.
func (c Lossy) FillDisk(i int) {
	c.node(i).allowExit()
	c.disk(i).Fill()
}

// FailDisk implements nemesis.Disks.
func (c Lossy) FailDisk(i int) {
	c.node(i).allowExit()
	c.disk(i).FailSyncs()
}

// FailWrites makes all writes of a node fail with EIO, until HealDisk.
func (c Lossy) FailWrites(i int) {
	c.node(i).allowExit()
	c.disk(i).FailWrites(syscall.EIO)
}

// SlowDisk implements nemesis.Disks.
func (c Lossy) SlowDisk(i int, d time.Duration) { c.disk(i).SlowSyncs(d) }

// HealDisk implements nemesis.Disks.
func (c Lossy) HealDisk(i int) { c.disk(i).Heal() }

// IgnoreSyncs makes all disks ignore syncs but report success. After a crash, nodes may be unable
// to start.
func (c Lossy) IgnoreSyncs() {
	for _, i := range c.Members() {
		c.disk(i).IgnoreSyncs()
		n := c.node(i)
		n.mu.Lock()
		n.ignoresSyncs = true
		n.mu.Unlock()
	}
}

// AllSettle waits until all nodes serve a linearizable read. It returns false if a node has exited
// by itself, has failed, or does not respond in time.
func (c Lossy) AllSettle() bool {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	for _, i := range c.Members() {
		for err := c.read(ctx, i); err != nil; err = c.read(ctx, i) {
			if ctx.Err() != nil || errors.Is(err, skiff.ErrFailed) || slices.ContainsFunc(c.Members(), c.hasExited) {
				return false
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	return true
}

func (c Lossy) read(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	db := c.DB(i)
	if db == nil {
		return errors.New("it was never reached")
	}
	_, err := db.WithContext(ctx).Has([]byte("settled"), nil)
	return err
}

func (c Lossy) hasExited(i int) bool { return c.node(i).current() == nil }
