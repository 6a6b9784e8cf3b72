// Package logutil provides non-blocking logging, as an slog.Handler and an io.Writer, and a rate
// limit for repeated messages.
//
// A goroutine that logs may hold a lock, or may be essential to consensus. A handler that writes to
// a pipe without a reader would block that goroutine, and with it the node. So records and lines
// are queued for a separate goroutine that writes them. If the queue is full, they are dropped and
// counted.
package logutil

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// QueueSize is the maximum number of waiting records or lines.
const QueueSize = 1024

// AsyncHandler is an slog.Handler whose Handle does not block. Enabled, WithAttrs and WithGroup
// call the underlying handler directly. The goroutine exists only while records are waiting.
type AsyncHandler struct {
	to slog.Handler
	*queue
}

// NewAsyncHandler returns a handler that passes records to the handler to.
func NewAsyncHandler(to slog.Handler) *AsyncHandler {
	return &AsyncHandler{to, &queue{idle: closedChan()}}
}

// queue is shared by a handler and those derived from it.
type queue struct {
	mu       sync.Mutex
	waiting  []entry
	idle     chan struct{} // closed while no entry is waiting or being written
	dropped  uint64
	reported uint64 // number of dropped entries that were reported in the log
}

// entry is a queued record or line.
type entry interface {
	write()
	reportDropped(entries uint64) // logs how many entries were dropped after this entry
}

// queuedRecord is an slog record that waits to be passed to its handler.
type queuedRecord struct {
	to     slog.Handler
	ctx    context.Context
	record slog.Record
}

// write ignores the handler's error, as slog.Logger does.
func (l queuedRecord) write() { _ = l.to.Handle(l.ctx, l.record) }

func (l queuedRecord) reportDropped(lines uint64) {
	r := slog.NewRecord(time.Now(), slog.LevelWarn, "log lines were dropped: the log handler was too slow", 0)
	r.AddAttrs(slog.Uint64("lines", lines))
	_ = l.to.Handle(l.ctx, r)
}

func closedChan() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// Enabled implements slog.Handler.
func (h *AsyncHandler) Enabled(ctx context.Context, l slog.Level) bool { return h.to.Enabled(ctx, l) }

// WithAttrs implements slog.Handler.
func (h *AsyncHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &AsyncHandler{h.to.WithAttrs(attrs), h.queue}
}

// WithGroup implements slog.Handler.
func (h *AsyncHandler) WithGroup(name string) slog.Handler {
	return &AsyncHandler{h.to.WithGroup(name), h.queue}
}

// Handle implements slog.Handler. It never fails.
func (h *AsyncHandler) Handle(ctx context.Context, r slog.Record) error {
	frozen := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		frozen.AddAttrs(freeze(a))
		return true
	})
	h.add(queuedRecord{h.to, context.WithoutCancel(ctx), frozen})
	return nil
}

// add queues an entry, or drops it if the queue is full. It starts the writing goroutine if none is
// running.
func (q *queue) add(e entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) >= QueueSize {
		q.dropped++
		return
	}
	q.waiting = append(q.waiting, e)
	select {
	case <-q.idle: // closed, so no writing goroutine is running
		q.idle = make(chan struct{})
		go q.run()
	default:
	}
}

// freeze copies or formats an attribute's value, because the data that it points to may change
// before the record is written.
func freeze(a slog.Attr) slog.Attr {
	a.Value = a.Value.Resolve()
	switch a.Value.Kind() {
	case slog.KindGroup:
		group := make([]slog.Attr, 0, len(a.Value.Group()))
		for _, member := range a.Value.Group() {
			group = append(group, freeze(member))
		}
		a.Value = slog.GroupValue(group...)
	case slog.KindAny:
		switch v := a.Value.Any().(type) {
		case nil, error, *slog.Source, slog.Level: // passed on unchanged
		case []byte:
			a.Value = slog.AnyValue(bytes.Clone(v))
		default:
			a.Value = slog.StringValue(fmt.Sprintf("%+v", v))
		}
	}
	return a
}

// run writes entries until the queue is empty.
func (q *queue) run() {
	for {
		entries, dropped := q.take()
		if entries == nil {
			return
		}
		for _, e := range entries {
			e.write()
		}
		if dropped > 0 {
			entries[len(entries)-1].reportDropped(dropped)
		}
	}
}

// take returns the waiting entries, and how many were dropped after them. If there are none, it
// marks the queue as idle.
func (q *queue) take() (entries []entry, dropped uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	entries = q.waiting
	q.waiting = nil
	if entries == nil {
		close(q.idle)
	}
	dropped = q.dropped - q.reported
	q.reported = q.dropped
	return entries, dropped
}

// Dropped returns the number of dropped entries.
func (q *queue) Dropped() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dropped
}

// Flush waits until all earlier entries have been written, but not longer than atMost.
func (q *queue) Flush(atMost time.Duration) {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	timer := time.NewTimer(atMost)
	defer timer.Stop()
	select {
	case <-idle:
	case <-timer.C:
	}
}
