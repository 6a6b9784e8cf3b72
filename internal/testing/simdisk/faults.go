package simdisk

import (
	"syscall"
	"time"

	"slices"

	leveldb "github.com/syndtr/goleveldb/leveldb/storage"
)

// Op is a set of types of operations.
type Op uint8

const (
	Read  Op = 1 << iota
	Write    // of file contents and of names, including removals
	Sync     // of file contents and of names; each write of log, term or vote is also a sync

	grow // it needs free space
)

// Common combinations.
const (
	create  = Write | grow
	replace = Write | grow | Sync // atomic, of something small
	remove  = Write
)

// String returns the name of the operation for its error.
func (o Op) String() string {
	switch {
	case o&Write != 0:
		return "write"
	case o&Sync != 0:
		return "sync"
	}
	return "read"
}

// faults are the current faults of a disk.
type faults struct {
	full    bool
	free    int64 // the free space that the disk reports; 0: unknown
	failing map[Op]error
	delay   time.Duration // of a sync
	thawed  chan struct{} // closed by Thaw; nil while the disk is not frozen
	// badSector is the error of each read of a table that contains badText.
	badSector error
	badText   string
	// crashAfter is the number of operations up to the one that crashes; 0: none.
	crashAfter int
}

// of returns the error that an operation gets, or nil.
func (f *faults) of(o Op) error {
	if f.full && o&grow != 0 {
		return syscall.ENOSPC
	}
	for _, kind := range []Op{Read, Write, Sync} {
		if err := f.failing[kind]; err != nil && o&kind != 0 {
			return err
		}
	}
	return nil
}

func (d *Disk) set(change func(*faults)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change(&d.faults)
}

// Fill makes every write that needs space fail with syscall.ENOSPC, until Free. Removals succeed. A
// failed write to a file may have written a part, at random.
func (d *Disk) Fill() { d.set(func(f *faults) { f.full = true }) }

// ReportFree makes the disk report so many free bytes, until Free. Writes still succeed. By default
// the free space is unknown.
func (d *Disk) ReportFree(bytes int64) { d.set(func(f *faults) { f.free = bytes }) }

// Free ends the effects of Fill and ReportFree.
func (d *Disk) Free() { d.set(func(f *faults) { f.full, f.free = false, 0 }) }

// Fail makes all operations of these types fail with err, for example syscall.EIO. A nil error ends
// that. What a failed operation has changed is random. Pages that a failed sync has not written are
// not written by a later sync either, but can be read until the disk crashes. Kernels behave like
// that.
func (d *Disk) Fail(ops Op, err error) {
	d.set(func(f *faults) {
		for _, kind := range []Op{Read, Write, Sync} {
			if ops&kind != 0 {
				f.failing[kind] = err
			}
		}
	})
}

// FailTables makes reads of the state's tables fail with err, like bad sectors, if what they read
// contains a text. The empty text fails all of them. A nil error ends that.
func (d *Disk) FailTables(text string, err error) {
	d.set(func(f *faults) { f.badText, f.badSector = text, err })
}

// Slow makes each sync take longer by delay.
func (d *Disk) Slow(delay time.Duration) { d.set(func(f *faults) { f.delay = delay }) }

// Freeze makes all operations block, until Thaw or the next crash.
func (d *Disk) Freeze() {
	d.set(func(f *faults) {
		if f.thawed == nil {
			f.thawed = make(chan struct{})
		}
	})
}

// Thaw ends the effect of Freeze.
func (d *Disk) Thaw() {
	d.set(func(f *faults) {
		if f.thawed != nil {
			close(f.thawed)
			f.thawed = nil
		}
	})
}

// CorruptTables flips a byte in the first block of each table, durably, and reports whether there is
// one. Files that are open, and copies of the disk, keep their content. The disk forgets its earlier
// repairs, so that a long test does not reach their limit.
func (d *Disk) CorruptTables() (found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.content.identity.Repairs = ""
	for _, state := range d.content.states.Now {
		if state.files == nil {
			continue
		}
		for fd, file := range state.files.Now {
			if fd.Type == leveldb.TypeTable && len(file.Data) > 0 {
				data := slices.Clone(file.Data)
				data[0] ^= 0x40
				file.File, found = *NewFile(data), true
			}
		}
	}
	return found
}
