package storage

import (
	"bufio"
	"runtime"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// tableBufferSize is how many bytes of a table are passed to the kernel at a time.
const tableBufferSize = 256 << 10

// tableWriter buffers a table file that a flush or a compaction writes block by block. Large,
// aligned writes are cheaper for the kernel. Buffering is safe, because goleveldb reads a table
// only after closing it.
type tableWriter struct {
	file      storage.Writer
	buffer    *bufio.Writer
	nextYield time.Time
}

func newTableWriter(file storage.Writer) storage.Writer {
	return &tableWriter{file: file, buffer: bufio.NewWriterSize(file, tableBufferSize)}
}

// Write implements storage.Writer.
func (w *tableWriter) Write(b []byte) (int, error) {
	w.yield()
	return w.buffer.Write(b)
}

// yield lets other goroutines run. Otherwise a compaction occupies its CPU for 10 ms at a time, and
// on a machine with few cores each step of a request can wait that long. After a yield, the
// compaction runs for as long as it had to wait, so that busy application goroutines cannot starve
// it.
func (w *tableWriter) yield() {
	if start := time.Now(); !start.Before(w.nextYield) {
		runtime.Gosched()
		waited := time.Since(start)
		w.nextYield = start.Add(2 * waited)
	}
}

// Sync implements storage.Writer.
func (w *tableWriter) Sync() error {
	if err := w.buffer.Flush(); err != nil {
		return err
	}
	return w.file.Sync()
}

// Close implements storage.Writer. It discards buffered data instead of flushing it. goleveldb
// syncs every table that it keeps (see effectiveOptions). It removes an unfinished table only if
// Close succeeds, so Close must succeed on a full disk.
func (w *tableWriter) Close() error { return w.file.Close() }
