package skifftest

import (
	"syscall"
	"time"

	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

// FillDisk makes a node's writes fail with ENOSPC, until [Cluster.HealDisk]. A node stops itself
// when it cannot write what must be durable ([skiff.ErrFailed]). [Cluster.Restart] starts it again
// once there is space.
func (c *Cluster) FillDisk(i int) {
	c.t.Helper()
	c.mustMember(i).disk.Fill()
}

// SetDiskFree sets the free space that a node's disk reports, until [Cluster.HealDisk]. If a
// majority of the voters has less free space than its reserve (at least 1 MiB), writes fail with
// [skiff.ErrNoSpace]. Below about 256 KiB, deletions fail too. The leader polls the disks once a
// second while writes arrive, so the first writes after the change can still succeed.
func (c *Cluster) SetDiskFree(i int, bytes int64) {
	c.t.Helper()
	c.mustMember(i).disk.ReportFree(max(bytes, 1)) // 0 would mean unknown
}

// CorruptState flips a byte in each goleveldb table of a node that is down, and reports whether
// there were any tables. A node has tables after its first restart at the latest. The node detects
// the corruption when it reads a table, and repairs its state store at the next start; see
// [skiff.Damaged].
func (c *Cluster) CorruptState(i int) bool {
	c.t.Helper()
	if c.Node(i) != nil {
		c.t.Fatalf("node %d runs; stop or kill it first", i)
	}
	return c.mustMember(i).disk.CorruptTables()
}

// FailDisk makes each sync of a node fail with EIO, until [Cluster.HealDisk]. The data may have
// been written or not.
func (c *Cluster) FailDisk(i int) {
	c.t.Helper()
	c.mustMember(i).disk.Fail(simdisk.Sync, syscall.EIO)
}

// SlowDisk makes each sync of a node take d longer, until [Cluster.HealDisk].
func (c *Cluster) SlowDisk(i int, d time.Duration) {
	c.t.Helper()
	c.mustMember(i).disk.Slow(d)
}

// HealDisk undoes FillDisk, SetDiskFree, FailDisk and SlowDisk.
func (c *Cluster) HealDisk(i int) {
	c.t.Helper()
	d := c.mustMember(i).disk
	d.Free()
	d.Fail(simdisk.Sync, nil)
	d.Slow(0)
}

// newDisk returns an empty disk. In a synctest bubble, a slow or paused disk delays only the Raft
// log: goleveldb holds mutexes during I/O, which would stop the fake clock.
func (c *Cluster) newDisk() *simdisk.Disk {
	d := simdisk.New(c.rnd.Uint64())
	if inBubble() {
		d.OnlyLogWaits()
	}
	return d
}
