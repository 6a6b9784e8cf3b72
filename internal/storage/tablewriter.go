package storage

import (
	"bufio"
	"runtime"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// tablePart is how many bytes of a table go to the kernel at a time.
const tablePart = 256 << 10

// tableWriter is the file of a table that a flush or compaction writes, block by block. It passes the blocks on in large, aligned parts,
// which cost the kernel less. goleveldb reads no table before it is closed.
type tableWriter struct {
	file      storage.Writer
	buffer    *bufio.Writer
	nextYield time.Time
}

func newTableWriter(file storage.Writer) storage.Writer {
	return &tableWriter{file: file, buffer: bufio.NewWriterSize(file, tablePart)}
}

// Write implements storage.Writer.
func (w *tableWriter) Write(b []byte) (int, error) {
	w.yield()
	return w.buffer.Write(b)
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
		return err
	}
	return w.file.Sync()
}

// Close implements storage.Writer. It drops what was not synced. goleveldb syncs each table that it keeps (see options), and removes an
// unfinished one only if it could close it, which has to work on a full disk.
func (w *tableWriter) Close() error { return w.file.Close() }
