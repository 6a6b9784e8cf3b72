// Package diskspace keeps a cluster from filling its disks. Each node keeps a reserve of free space
// for compactions and for its log. The leader admits a command by the free space of a majority:
//
//	above the reserve     everything
//	below the reserve     deletions, and small control records within a budget
//	below the floor       nothing; deletions wait for the nodes to free space
//
// Bulk deletions stop earlier, so that the compaction which frees their space still fits.
//
// The leader decides before the log, so the state machine is the same in all versions.
package diskspace

import "fmt"

// Report is the disk space of one node, in bytes. Nodes send it to each other, so the field names
// are a format.
type Report struct {
	Free    int64
	Reserve int64 // 0 if the node keeps none, or does not know its free space

	// Floor is the free space below which the node's next writes could fail. Compaction is what it
	// needs in addition for the compaction that frees the space of deleted keys. Version 0.8.0 sends
	// neither.
	Floor, Compaction int64
	// Others is how many other nodes of the process write to the same file system. The figures
	// above, except Free, include theirs.
	Others int
}

// maxStateReserve covers the largest compaction with the default options: 8 tables of level 0 and
// all of level 1, at twice their target size.
const maxStateReserve = 256 << 20

// minLogReserve is the least space that is kept for the log.
const minLogReserve = 1 << 20

// Reserve returns the default reserve of a node, whose log grows by logStep at a time. A compaction
// writes its output before it removes its input, and the state keeps growing meanwhile.
func Reserve(logStep, state int64) int64 {
	return max(logStep, minLogReserve) + min(2*state, maxStateReserve)
}

// Floor returns the floor of a node whose log grows by logStep at a time, and whose state has so
// many bytes to flush. The rest is for metadata and snapshot markers.
func Floor(logStep, unflushed int64) int64 { return logStep + unflushed + 256<<10 }

// Low reports whether it is time to warn: the free space is below twice the reserve.
func (r Report) Low() bool { return r.Free < 2*r.Reserve }

// String returns the free space and the reserve, for messages.
func (r Report) String() string {
	shared := ""
	if r.Others > 0 {
		shared = fmt.Sprintf(" for %d nodes", r.Others+1)
	}
	return fmt.Sprintf("%d MiB free and a reserve of %d MiB%s (--disk-reserve)", r.Free>>20, (r.Reserve+1<<20-1)>>20, shared)
}
