// Package diskspace keeps a cluster from filling its disks. Each node keeps a reserve of free space
// for compactions and for its Raft log. The leader admits a command depending on the free space of
// a majority of voters:
//
//	above the reserve     everything
//	below the reserve     sessions, deletions, and small control records within a budget
//	below the floor       only administrative commands
//
// Bulk deletions are rejected earlier, so that the compaction that reclaims their space still fits.
//
// The leader decides before it appends a command to the log, so applying an entry does not depend
// on free space.
package diskspace

import (
	"fmt"

	"github.com/skiffdb/skiff/internal/storage/raftlog/walfile"
)

// Report describes the disk space of one node, in bytes. Nodes send it to each other, so the field
// names are part of the wire format.
type Report struct {
	Free    int64
	Reserve int64 // 0 if the node keeps no reserve, or does not know its free space

	// Floor is the free space below which the node's next writes could fail. Compaction is the
	// additional space for the compaction that reclaims deleted keys.
	Floor, Compaction int64
	// Others is the number of other nodes in the process that write to the same file system.
	// Reserve, Floor and Compaction include their needs.
	Others int
}

// maxStateReserve covers the largest compaction with the default options: 8 tables of level 0 and
// all of level 1, at twice their target size.
const maxStateReserve = 256 << 20

// minLogReserve is the minimum space that is reserved for the log, in bytes.
const minLogReserve = 1 << 20

// Reserve returns a node's default reserve. logStep is the number of bytes by which its log grows
// at a time, and state is the size of its state store. A compaction writes its output before it
// removes its input, and the store keeps growing during the compaction.
func Reserve(logStep, state int64) int64 {
	return max(logStep, minLogReserve) + min(2*state, maxStateReserve)
}

// Floor returns the free space below which a node's next writes could fail: the log's next growth
// step, the store's unflushed bytes, and a margin for metadata and snapshot markers.
func Floor(logStep, unflushed int64) int64 {
	const margin = 256 << 10
	return logStep + unflushed + margin
}

// Low reports whether it is time to warn: the free space is below twice the reserve.
func (r Report) Low() bool { return r.Free < 2*r.Reserve }

// BacklogLimit returns how many bytes of its log a leader may keep for lagging members. state is the
// size of its state store, and files is how many log segments the process may keep open. The limit
// is 0 if the free space is unknown.
//
// A snapshot transfer takes longer with a larger state, and more is written during it. So the limit
// grows with the state. For example, 200 GB take 50 minutes at the default rate. With 5 MB/s of
// writes, the follower then lacks 15 GB of entries. The leader keeps up to 50 GB.
func (r Report) BacklogLimit(state int64, files int) int64 {
	const (
		statePerLog = 4
		reserves    = 3       // one more than Low warns at
		minFree     = 1 << 30 // for a small or disabled reserve; with less, segments are not full size
	)
	if r.Free/reserves < r.Reserve || r.Free < minFree {
		return 0
	}
	// The kept log is not part of Free. Half of what remains is a third of what there was.
	spare := (r.Free - max(reserves*r.Reserve, minFree)) / 2
	perNode := min(spare, int64(files)*walfile.DefaultSegmentSize) / int64(r.Others+1)
	return min(state/statePerLog, perNode)
}

// Advice on how to free space. Below the floor, deletions and compactions are refused too.
const (
	reserveRemedies = "delete keys ('skiff del') and run 'skiff compact', lower --trailing-bytes, " +
		"close open snapshots and iterators, or enlarge the disks"
	floorRemedies = "close open snapshots and iterators, free other space on the disks, or enlarge them"
)

// Remedies returns advice on how to free space, for messages.
func (r Report) Remedies() string {
	if r.Free < r.Floor {
		return floorRemedies
	}
	return reserveRemedies
}

// String returns the free space and the reserve, for messages.
func (r Report) String() string {
	shared := ""
	if r.Others > 0 {
		shared = fmt.Sprintf(" for %d nodes", r.Others+1)
	}
	reserveMiB := (r.Reserve + 1<<20 - 1) >> 20 // rounded up
	return fmt.Sprintf("%d MiB free and a reserve of %d MiB%s (--disk-reserve)", r.Free>>20, reserveMiB, shared)
}
