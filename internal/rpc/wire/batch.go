package wire

import (
	"bufio"
	"context"
	"encoding/binary"
)

// BatchHandler serves one or more requests of the same method that arrived together. The whole
// batch shares one goroutine, one context and any wait.
//
// The BatchHandler calls answer for the requests that it can serve quickly, at most once per
// request and before it returns. It skips requests that would block, or that failed in a way that
// Handler can recover from. Handler then serves each skipped request individually.
//
// ctx is canceled when the connection fails. A request is still answered here if its caller cancels
// it.
type BatchHandler func(ctx context.Context, requests [][]byte, answer func(i int, reply []byte, err error))

// maxBatch limits the size of a batch, so that a burst of requests is spread over several cores.
const maxBatch = 16

// addToBatch collects a request for the BatchHandler, until the next flushBatch. It first waits
// until Config.MaxServing and the memory budget allow one more request.
func (c *Conn) addToBatch(f frame) error {
	if err := c.acquireCapacity(f, len(f.payload)); err != nil {
		return err
	}
	if err := c.reserveID(f, len(f.payload), nil /* cancel */); err != nil {
		return err
	}
	c.batch = append(c.batch, f)
	if len(c.batch) == maxBatch {
		c.flushBatch()
	}
	return nil
}

// flushBatch starts serving the current batch. The reader calls it before it blocks for any reason.
func (c *Conn) flushBatch() {
	requests := c.batch
	c.batch = nil
	if len(requests) > 0 {
		c.workers.run(func() { c.serveBatch(requests) })
	}
}

// serveBatch passes requests to the BatchHandler, and then serves those that it skipped
// individually.
func (c *Conn) serveBatch(requests []frame) {
	payloads := make([][]byte, len(requests))
	for i, f := range requests {
		payloads[i] = f.payload
	}
	answered := make([]bool, len(requests))
	c.cfg.Batch(c.ctx, payloads, func(i int, reply []byte, err error) {
		answered[i] = true
		sendAnswer := func() {
			c.answer(c.ctx, requests[i], reply, err)
			c.releaseCapacity(requests[i])
		}
		if len(reply) > maxPayload { // sending a large reply is slow
			c.workers.run(sendAnswer)
		} else {
			sendAnswer()
		}
	})
	for i, f := range requests {
		switch {
		case answered[i]:
		case i == len(requests)-1: // the last request can use this goroutine
			c.serveAlone(f)
		default:
			c.workers.run(func() { c.serveAlone(f) })
		}
	}
}

// serveAlone runs Handler for a request that the BatchHandler skipped.
func (c *Conn) serveAlone(f frame) {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	c.mu.Lock()
	_, wanted := c.serving[f.id] // absent if the caller has canceled
	if wanted {
		c.serving[f.id] = cancel
	}
	c.mu.Unlock()
	if wanted {
		c.serve(ctx, f)
	}
	c.releaseCapacity(f)
}

// holdsFrame reports whether r has all of the next frame, so that the reader can continue without
// waiting.
func holdsFrame(r *bufio.Reader) bool {
	if r.Buffered() < lengthSize {
		return false
	}
	head, err := r.Peek(lengthSize)
	return err == nil && int64(r.Buffered()) >= lengthSize+int64(binary.BigEndian.Uint32(head))
}
