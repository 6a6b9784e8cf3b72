package faults_test

import (
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// These methods implement nemesis.Gray.

func (c cluster) LimitDisk(i int, free int64)     { c.SetDiskFree(i, free) }
func (c cluster) HangDisk(i int, d time.Duration) { c.SlowDisk(i, d) }
func (c cluster) LimitMTU(i, bytes int)           { c.SetMTU(i, bytes) }

func (c cluster) Corrupt(i int) {
	c.Stop(i)
	c.Restart(i)                     // writes the journal to a table
	repairable := c.awaitLogEntry(i) // a node whose log is empty refuses a repair
	c.Kill(i)
	if repairable {
		c.CorruptState(i)
	}
}

// awaitLogEntry waits until a node's log has an entry after its snapshot. It returns false after
// five seconds, because another fault may block all writes.
func (c cluster) awaitLogEntry(i int) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for {
		if s := c.Node(i).Stats(); s.LastIndex > s.SnapshotIndex {
			return true
		}
		if !syncutil.Sleep(ctx, 10*time.Millisecond) {
			return false
		}
	}
}

func (c cluster) StartRepairing(i int) bool {
	if err := c.RestartWith(i, func(*skiff.Options) {}); err != nil {
		c.t.Logf("node %d: %v", i, err)
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	it := c.DB(i).WithConsistency(skiff.StaleReads).WithContext(ctx).NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
	}
	return !errors.Is(it.Error(), skiff.ErrCorrupt) && c.Node(i).Stats().Damage == ""
}
