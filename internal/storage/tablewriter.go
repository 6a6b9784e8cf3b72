package storage

import (
	"bufio"
	"errors"
	"runtime"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// tablePart is how many bytes of a table go to the kernel at a time.
const tablePart = 256 << 10

// tableWriter is the file of a table that a flush or compaction writes, block by block. It passes the blocks on in large, aligned parts,
// which cost the kernel less. goleveldb reads no table before it is closed.
type tableWriter struct {
	file   storage.Writer
	buffer *bufio.Writer
	failed bool // Write or Sync has returned the buffer's error

	nextYield time.Time
}

func newTableWriter(file storage.Writer) storage.Writer {
	return &tableWriter{file: file, buffer: bufio.NewWriterSize(file, tablePart)}
}

// Write implements storage.Writer.
func (w *tableWriter) Write(b []byte) (int, error) {
	w.yield()
	n, err := w.buffer.Write(b)
	w.failed = err != nil
	return n, err
}

// yield lets other goroutines run. Otherwise a compaction keeps its processor for 10 ms, and on a machine with few of them each step of a
// request can wait as long. It then works for as long as it has waited, so that busy goroutines of the program cannot starve it.
func (w *tableWriter) yield() {
	if before := time.Now(); !before.Before(w.nextYield) {
		runtime.Gosched()
		w.nextYield = before.Add(2 * time.Since(before))
	}
}

// Sync implements storage.Writer.
func (w *tableWriter) Sync() error {
	if err := w.buffer.Flush(); err != nil {
		w.failed = true
		return err
	}
	return w.file.Sync()
}

// Close implements storage.Writer. It does not repeat an error: goleveldb only removes an unfinished table that it could close, and
// on a full disk that frees space.
func (w *tableWriter) Close() error {
	if w.failed {
		return w.file.Close()
	}
	return errors.Join(w.buffer.Flush(), w.file.Close())
}
