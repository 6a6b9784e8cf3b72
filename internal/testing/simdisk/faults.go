package simdisk

import (
	"syscall"
	"time"

	"slices"

	leveldb "github.com/syndtr/goleveldb/leveldb/storage"
)

// Op is a bit set of operation types.
type Op uint8

const (
	Read  Op = 1 << iota
	Write    // of file contents and of names, including removals
	Sync     // of file contents and of names; each write of log, term or vote is also a sync

	grow // the operation needs free space
)

// Common combinations.
const (
	create  = Write | grow
	replace = Write | grow | Sync // atomic replacement of a small item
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
	delay   time.Duration // added to each sync
	thawed  chan struct{} // closed by Thaw; nil while the disk is not frozen
	// badSector is returned by each table read whose data contains badText.
	badSector error
	badText   string
	// crashAfter counts down the operations until a crash; 0 means that no crash is pending.
	crashAfter int
}

// of returns the injected error for an operation, or nil.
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
// failed write to a file may have written a random prefix.
func (d *Disk) Fill() { d.set(func(f *faults) { f.full = true }) }

// ReportFree makes the disk report this many free bytes, until Free. Writes still succeed. By
// default the free space is unknown.
func (d *Disk) ReportFree(bytes int64) { d.set(func(f *faults) { f.free = bytes }) }

// Free undoes Fill and ReportFree.
func (d *Disk) Free() { d.set(func(f *faults) { f.full, f.free = false, 0 }) }

// Fail makes all operations of these types fail with err, for example syscall.EIO. A nil err clears
// the fault. A failed operation has a random partial effect.
//
// As in real kernels, pages that a failed sync did not write are not written by a later sync
// either, but stay readable until the disk crashes.
func (d *Disk) Fail(ops Op, err error) {
	d.set(func(f *faults) {
		for _, kind := range []Op{Read, Write, Sync} {
			if ops&kind != 0 {
				f.failing[kind] = err
			}
		}
	})
}

// FailTables simulates bad sectors: a read of an SSTable fails with err if the data read contains
// text. An empty text fails all such reads. A nil err clears the fault.
func (d *Disk) FailTables(text string, err error) {
	d.set(func(f *faults) { f.badText, f.badSector = text, err })
}

// Slow makes each sync take longer by delay.
func (d *Disk) Slow(delay time.Duration) { d.set(func(f *faults) { f.delay = delay }) }

// IsSyncing reports whether Slow is delaying a sync.
func (d *Disk) IsSyncing() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.delayed > 0
}

// Freeze makes all operations block, until Thaw or the next crash.
func (d *Disk) Freeze() {
	d.set(func(f *faults) {
		if f.thawed == nil {
			f.thawed = make(chan struct{})
		}
	})
}

// Thaw undoes Freeze.
func (d *Disk) Thaw() {
	d.set(func(f *faults) {
		if f.thawed != nil {
			close(f.thawed)
			f.thawed = nil
		}
	})
}

// CorruptTables durably corrupts the first byte of each SSTable, and reports whether it found any
// table. Open readers and copies of the disk keep the old content. It also clears the record of
// earlier repairs, so that a long test does not reach the repair limit.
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
