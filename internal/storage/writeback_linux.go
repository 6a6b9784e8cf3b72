package storage

import (
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"
	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

const (
	// writeBackSize is how many bytes accumulate before the kernel is asked to write them back.
	writeBackSize = 256 << 10
	// A journal is written back once it is journalWriteBackDelay old, and only while it has grown by
	// less than fastJournalRate bytes per second. A faster one fills the default write buffer
	// within four seconds, so it is usually removed before any sync. A longer delay would make
	// each slow journal submit megabytes at once. With the rate, only one that slows down does.
	journalWriteBackDelay = time.Second
	fastJournalRate       = 3 << 20
)

// writeBack returns a writer that makes the kernel write a journal or table back to the disk
// incrementally (sync_file_range). Otherwise the file's final sync writes megabytes at once, and
// every sync of the Raft log waits behind them in the disk's queue.
//
// This does not make anything durable; only the file's sync does.
func writeBack(w storage.Writer, fd storage.FileDesc) storage.Writer {
	file, ok := w.(interface{ Fd() uintptr })
	switch {
	case ok && fd.Type == storage.TypeJournal: // writes to the store must not wait for the disk
		return &writeBackWriter{
			Writer:        w,
			file:          file,
			syncFileRange: unix.SyncFileRange,
			supported:     true,
			journalStart:  time.Now(),
		}
	case ok && fd.Type == storage.TypeTable:
		return &writeBackWriter{
			Writer:        w,
			file:          file,
			syncFileRange: unix.SyncFileRange,
			supported:     true,
			waits:         true,
		}
	}
	return w
}

// writeBackWriter is a file that starts write-back after every writeBackSize bytes, see writeBack.
type writeBackWriter struct {
	storage.Writer
	file          interface{ Fd() uintptr }
	syncFileRange func(fd int, offset, size int64, flags int) error

	supported    bool      // cleared if sync_file_range turns out to be unsupported
	waits        bool      // wait for the previous range after submitting the next
	journalStart time.Time // when the journal was created; zero for a table

	// File offsets. The range from prevStart to submitted was the last to be submitted for
	// write-back. size is the end of the file.
	prevStart, submitted, size int64
}

// Write implements storage.Writer. Once writeBackSize new bytes have accumulated, it asks the
// kernel to start writing them to the disk. If w.waits is set, it then waits for the previous
// range, which limits the file's dirty pages.
func (w *writeBackWriter) Write(b []byte) (int, error) {
	n, err := w.Writer.Write(b)
	w.size += int64(n)
	if err != nil || !w.supported || w.size-w.submitted < writeBackSize || w.mayBeShortLived() {
		return n, err
	}

	err = w.syncRange(w.submitted, w.size, unix.SYNC_FILE_RANGE_WRITE)
	if err == nil && w.supported && w.waits && w.submitted > 0 {
		// gVisor refuses WAIT_BEFORE without WAIT_AFTER.
		err = w.syncRange(w.prevStart, w.submitted, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WAIT_AFTER)
	}

	w.prevStart = w.submitted
	w.submitted = w.size
	return n, err // the kernel reports a write-back error only once, so Sync would miss it
}

// mayBeShortLived reports whether the file is a journal that may never have to reach the disk.
func (w *writeBackWriter) mayBeShortLived() bool {
	age := time.Since(w.journalStart) // centuries for a table
	return age < journalWriteBackDelay || float64(w.size) >= fastJournalRate*age.Seconds()
}

// syncRange calls sync_file_range. If the call is not supported, it turns early write-back off.
func (w *writeBackWriter) syncRange(from, to int64, flags int) error {
	call := func() error { return w.syncFileRange(int(w.file.Fd()), from, to-from, flags) }
	err := call()
	// Call twice to tell the cases apart: the kernel reports a failed write-back only once, whereas
	// an unsupported call fails every time.
	if datadir.Unsupported(err) && datadir.Unsupported(call()) {
		w.supported = false
		return nil
	}
	return err
}
