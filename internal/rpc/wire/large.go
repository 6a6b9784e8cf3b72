package wire

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"time"
)

// A message whose payload exceeds maxPayload is sent in parts. The sender of a large request first
// asks for permission. The receiver grants it once it has memory for the whole request. That wait
// blocks no other request, and two requests cannot deadlock by each holding part of the memory that
// they need. A large reply needs no permission, because its receiver asked for it.

// sizeFieldLen is the length of the field that announces the size of a large payload.
const sizeFieldLen = 4

// body is a payload that arrives in parts. Only the reader accesses it until it is complete.
type body struct {
	bytes    []byte
	size     int
	complete chan struct{} // closed when a request is complete; nil for a reply
}

// next returns the buffer for n more bytes. It allocates memory as bytes arrive, because the
// announced size cannot be trusted. The capacities are …, size/16, size/4 and size, so that growing
// copies a third of the payload at most.
func (b *body) next(n int) []byte {
	have := len(b.bytes)
	if have+n > cap(b.bytes) {
		capacity := b.size
		for capacity/4 >= have+n {
			capacity /= 4
		}

		grown := make([]byte, have, capacity)
		copy(grown, b.bytes)
		b.bytes = grown
	}

	b.bytes = b.bytes[:have+n]
	return b.bytes[have:]
}

// encodeSize returns the payload of the ask or large reply frame that announces payload.
func encodeSize(payload []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, uint32(len(payload)))
}

// announcedSize returns the validated payload size from an ask or large reply frame.
func (c *Conn) announcedSize(f frame) (int, error) {
	size := binary.BigEndian.Uint32(f.payload)
	if size <= maxPayload || int64(size) > int64(c.cfg.MaxMessage) {
		return 0, protocolErrorf("message %d of %d bytes is not between %d and %d",
			f.id, size, maxPayload+1, c.cfg.MaxMessage)
	}
	return int(size), nil
}

// sendRequest queues a request. For a large request, it first asks the peer for permission, and
// then queues the payload in parts. position is the offset of the last frame in the outgoing byte
// stream. The peer cannot have the whole request before that frame is written.
func (c *Conn) sendRequest(ctx context.Context, f frame) (position int64, err error) {
	if len(f.payload) <= maxPayload {
		return c.queue.put(ctx, f)
	}

	permitted := make(chan struct{})
	c.mu.Lock()
	c.awaitingPermit[f.id] = permitted
	c.mu.Unlock()
	if _, err = c.queue.put(ctx, frame{
		typ:     frameAsk,
		id:      f.id,
		method:  f.method,
		payload: encodeSize(f.payload),
	}); err != nil {
		return 0, err
	}

	select {
	case <-permitted:
		position, err = c.sendParts(ctx, frameRequestPart, f.id, f.payload)
	case <-ctx.Done():
		err = ctx.Err()
	case <-c.ctx.Done():
		err = errQueueClosed
	}
	if err != nil {
		c.queue.putNow(frame{typ: frameCancel, id: f.id})
	}
	return position, err
}

// sendParts queues a payload in parts, and returns the offset of the last part in the outgoing byte
// stream.
func (c *Conn) sendParts(ctx context.Context, typ frameType, id uint64, payload []byte) (position int64, err error) {
	for len(payload) > 0 && err == nil {
		n := min(len(payload), maxPayload)
		position, err = c.queue.put(ctx, frame{typ: typ, id: id, payload: payload[:n]})
		payload = payload[n:]
	}
	return position, err
}

// sendLargeReply queues all parts of a reply except the last part, which it returns. It stops early
// if the caller has canceled.
func (c *Conn) sendLargeReply(ctx context.Context, f frame) (last frame) {
	if ctx.Err() == nil {
		_, _ = c.queue.put(ctx, frame{typ: frameLargeReply, id: f.id, payload: encodeSize(f.payload)})
	}
	f.typ = frameReplyPart
	for len(f.payload) > maxPayload && ctx.Err() == nil {
		_, _ = c.queue.put(ctx, frame{typ: f.typ, id: f.id, payload: f.payload[:maxPayload]})
		f.payload = f.payload[maxPayload:]
	}
	return f
}

// permit handles the peer's permission to send a large request: it wakes the waiting sendRequest.
func (c *Conn) permit(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if permitted := c.awaitingPermit[id]; permitted != nil {
		delete(c.awaitingPermit, id)
		close(permitted)
	}
}

// expectReply prepares for a reply in parts, if its call is still pending.
func (c *Conn) expectReply(f frame) error {
	size, err := c.announcedSize(f)
	if err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.pending[f.id]; ok {
		c.replies[f.id] = &body{size: size}
	}
	return nil
}

// serveLarge handles the peer's announcement of a large request. It reserves size bytes of memory,
// receives the payload, and serves the request.
func (c *Conn) serveLarge(ctx context.Context, request frame, size int) {
	if c.cfg.Budget.Acquire(ctx, size) != nil {
		c.releaseID(request.id)
		return
	}
	defer c.cfg.Budget.Release(size)

	var ok bool
	request.payload, ok = c.receiveRequest(ctx, request.id, size)
	if ok {
		c.serve(ctx, request)
	} else {
		c.releaseID(request.id)
	}
}

// receiveRequest permits the peer to send a large request, and waits until all parts have arrived.
// It returns false if the caller has canceled or the connection has failed.
func (c *Conn) receiveRequest(ctx context.Context, id uint64, size int) (payload []byte, ok bool) {
	b := &body{size: size, complete: make(chan struct{})}
	c.mu.Lock()
	c.requests[id] = b
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		delete(c.requests, id)
		c.mu.Unlock()
	}()

	if _, err := c.queue.put(ctx, frame{typ: frameGo, id: id}); err != nil {
		return nil, false
	}

	progressCheck := time.NewTicker(c.cfg.ReadTimeout)
	defer progressCheck.Stop()
	lastProgress := c.progress()
	for {
		select {
		case <-b.complete:
			return b.bytes, true
		case <-ctx.Done():
			return nil, false
		case <-progressCheck.C:
		}

		// The request holds memory, so the peer must send at least one full frame per ReadTimeout.
		progress := c.progress()
		if gained := progress - lastProgress; gained < maxPayload {
			c.fail(fmt.Errorf("wire: %d bytes came in %v, and a large request is not complete: %w",
				gained, c.cfg.ReadTimeout, os.ErrDeadlineExceeded))
			return nil, false
		}
		lastProgress = progress
	}
}

// progress returns a counter that must grow by at least maxPayload per ReadTimeout while a large
// request is arriving. It counts all received bytes, because the peer interleaves other frames with
// the parts. It also gives credit for the time in which this side does not read because it is
// waiting for memory for a small request.
func (c *Conn) progress() int64 { return c.received.Load() + maxPayload*c.memoryWaitTicks.Load() }

// readPart reads n bytes of a large message. It discards them if the call is no longer active.
func (c *Conn) readPart(r *bufio.Reader, f frame, n int) error {
	bodies := c.requests
	if f.typ == frameReplyPart {
		bodies = c.replies
	}
	c.mu.Lock()
	b := bodies[f.id]
	c.mu.Unlock()
	if b == nil {
		_, err := r.Discard(n)
		return unexpectedEOF(err)
	}

	if n > b.size-len(b.bytes) {
		return protocolErrorf("message %d is longer than the %d bytes that were announced", f.id, b.size)
	}
	if _, err := io.ReadFull(r, b.next(n)); err != nil {
		return unexpectedEOF(err)
	}

	switch {
	case len(b.bytes) < b.size: // more parts follow
	case b.complete != nil: // a request, for which receiveRequest is waiting
		c.mu.Lock()
		delete(c.requests, f.id)
		c.mu.Unlock()
		close(b.complete)
	default: // a reply
		c.deliver(f.id, outcome{reply: b.bytes})
	}
	return nil
}
