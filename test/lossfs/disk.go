// Package lossfs is a FUSE file system that simulates a faulty disk. In a crash it can lose
// unsynced data, as POSIX allows. The disk can be full, slow, or fail. All data is in memory.
//
// The synced pages of a file survive a crash, with the size as of the sync, and so do the names in
// a directory as of its last sync. Of later changes, any part may survive.
package lossfs

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// disk is the content of a file system, in both its current and its durable version.
type disk struct {
	mu     sync.Mutex // guards everything, including files and directories
	random *rand.Rand
	root   *entry
	last   uint64 // last number that was assigned to an entry

	faults injectedFaults
}

// injectedFaults holds the active faults. A failed write changes nothing.
type injectedFaults struct {
	full       bool          // no space left
	failWrites syscall.Errno // 0: writes succeed
	failSyncs  bool          // with EIO
	slow       time.Duration // additional duration of each sync
	ignore     bool          // syncs report success without effect
}

// entry is a file or a directory. Its number never changes.
type entry struct {
	number uint64
	mode   os.FileMode
	file   *file      // nil: it is a directory
	dir    *directory // nil: it is a file
}

func newDisk(seed uint64) *disk {
	d := &disk{random: rand.New(rand.NewPCG(seed, 0))}
	d.root = d.newDirectory(0o755)
	return d
}

func (d *disk) newDirectory(perm os.FileMode) *entry {
	d.last++
	return &entry{number: d.last, mode: os.ModeDir | perm, dir: newDirectory()}
}

func (d *disk) newFile(perm os.FileMode) *entry {
	d.last++
	return &entry{number: d.last, mode: perm, file: newFile()}
}

// wipe empties the disk.
func (d *disk) wipe() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.root = d.newDirectory(0o755)
}

func (d *disk) set(change func(*injectedFaults)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change(&d.faults)
}

// sync makes a file or directory durable, unless a fault prevents that.
func (d *disk) sync(e *entry) syscall.Errno {
	d.mu.Lock()
	slow := d.faults.slow
	d.mu.Unlock()
	time.Sleep(slow)
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.faults.ignore:
	case d.faults.failSyncs && e.file != nil:
		e.file.failSync(d.random)
		return syscall.EIO
	case d.faults.failSyncs:
		return syscall.EIO
	case e.file != nil:
		e.file.sync()
	default:
		e.dir.sync()
	}
	return 0
}

// writable returns the error of a write, or 0. needsSpace is set for writes that need new pages or
// names.
func (d *disk) writable(needsSpace bool) syscall.Errno {
	if d.faults.full && needsSpace {
		return syscall.ENOSPC
	}
	return d.faults.failWrites
}

// crash applies a loss to all unsynced data. The remaining data becomes durable.
func (d *disk) crash(l loss) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.loseIn(d.root.dir, l)
}

func (d *disk) loseIn(dir *directory, l loss) {
	dir.crash(d.random, l.names)
	for _, name := range slices.Sorted(maps.Keys(dir.names)) {
		if e := dir.names[name]; e.file != nil {
			l.file(d.random, e.file)
			e.file.settle()
		} else {
			d.loseIn(e.dir, l)
		}
	}
}

// crashRandomly calls crash with a random kind of loss, and returns that kind.
func (d *disk) crashRandomly() loss {
	d.mu.Lock()
	l := losses[d.random.IntN(len(losses))]
	d.mu.Unlock()
	d.crash(l)
	return l
}

func (l loss) String() string { return fmt.Sprintf("a crash in which %s", l.name) }
