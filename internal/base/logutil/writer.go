package logutil

import (
	"bytes"
	"fmt"
	"io"
)

// AsyncWriter is an io.Writer whose Write neither blocks nor fails. It ignores errors of the
// underlying writer, and keeps using that writer, because a full disk may have free space again
// later.
type AsyncWriter struct {
	to            io.Writer
	droppedFormat string
	*queue
}

// NewAsyncWriter returns a writer that passes each call of Write on, in order. If the underlying
// writer is too slow, writes are dropped. droppedFormat is the printf format that reports the
// number of dropped writes.
func NewAsyncWriter(to io.Writer, droppedFormat string) *AsyncWriter {
	return &AsyncWriter{to, droppedFormat, &queue{idle: closedChan()}}
}

// Unwrap returns the underlying writer.
func (w *AsyncWriter) Unwrap() io.Writer { return w.to }

// Write implements io.Writer.
func (w *AsyncWriter) Write(p []byte) (int, error) {
	w.add(queuedWrite{w, bytes.Clone(p)})
	return len(p), nil
}

// queuedWrite holds the data of one call of Write.
type queuedWrite struct {
	writer  *AsyncWriter
	content []byte
}

func (q queuedWrite) write() { _, _ = q.writer.to.Write(q.content) }

func (q queuedWrite) reportDropped(calls uint64) {
	fmt.Fprintf(q.writer.to, q.writer.droppedFormat, calls)
}
