package server

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// maxPollBytes is the size at which a PollReply accepts no more results. It keeps the reply within
// the budget for small messages, which never wait for large ones.
const maxPollBytes = 48 << 10

// sharedPoll passes the results of a connection's watches to its MethodPoll requests, so that a few
// long polls serve many watches. A client "resumes" a watch to ask for its next result. See
// [protocol.PollRequest] for the protocol.
//
// Each watch has a worker goroutine, so a watch that reads old log entries delays no other watch.
// Each resumption adds one result of at most smallReply bytes.
type sharedPoll struct {
	requests  chan struct{} // semaphore for the requests that wait
	collector chan struct{} // a lock: only one request at a time receives from the channel changed
	changed   chan struct{} // signalled after a change to ready or running
	workers   sync.WaitGroup

	mu      sync.Mutex
	ready   []pollResult // not collected yet, oldest first
	running int          // number of workers
}

// pollResult is the next result of the watch with this ID.
type pollResult struct {
	id    uint64
	reply []byte // nil if the client has to send a separate request
}

func newSharedPoll() *sharedPoll {
	return &sharedPoll{
		requests:  make(chan struct{}, protocol.MaxPolls),
		collector: make(chan struct{}, 1),
		changed:   make(chan struct{}, 1),
	}
}

// poll serves MethodPoll, one long poll for many watches. It asks the listed watches for their next
// results, and waits for a result of any watch on the connection. It does not wait if no watch has
// a worker goroutine, so that a connection without watches becomes idle.
func (c *conn) poll(ctx context.Context, payload []byte) ([]byte, error) {
	var r protocol.PollRequest
	if err := msgpackutil.Unmarshal(payload, &r); err != nil {
		return nil, fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
	}
	if len(r.IDs) > protocol.MaxWatches || len(r.IDs) != len(r.After) {
		return nil, protocol.ErrMalformed
	}

	var reply protocol.PollReply
	for i, id := range r.IDs {
		if !c.resume(id, r.After[i]) {
			reply.Separate = append(reply.Separate, id)
		}
	}
	if len(reply.Separate) > 0 { // reply at once, so that these watches can send MethodWatch requests
		return msgpack.Marshal(&reply) // at most smallReply bytes
	}

	select {
	case c.sharedPoll.requests <- struct{}{}:
		defer func() { <-c.sharedPoll.requests }() // also bounds the replies that wait for memory
	default: // MaxPolls requests are already waiting
		return msgpack.Marshal(&reply)
	}

	data, err := protocol.Encode(c.sharedPoll.collect(ctx))
	// Charge a large reply to the connection's memory budget, until conn.sent releases it.
	if len(data) > smallReply && c.quota.replies.Acquire(ctx, len(data)) != nil {
		return nil, errs.ContextError(ctx)
	}
	return data, err
}

// resume asks the worker goroutine of a watch for the next result after a log index, and reports
// whether the worker will produce it. The watch counts as being read until the result is ready, so
// that it cannot expire meanwhile.
func (c *conn) resume(id, after uint64) bool {
	if results, _ := c.sharedPoll.count(); results >= protocol.MaxWatches {
		return false // the client resumes watches without collecting their results
	}

	e, err := c.watches.beginRead(id)
	if err != nil {
		return false
	}

	e.value.startWorker.Do(func() {
		c.sharedPoll.update(func() { c.sharedPoll.running++ })
		c.sharedPoll.workers.Go(func() { c.runWorker(id, e) })
	})

	select {
	case e.value.resumed <- after:
		return true
	default: // the client has resumed the watch again without waiting for its result
		c.watches.endRead(e)
		return false
	}
}

// runWorker is the goroutine of one watch. Each time the client asks for the watch's next result
// (see conn.resume), it queues one result for the connection's long polls. It exits when the watch
// is closed.
func (c *conn) runWorker(id uint64, e *entry[*remoteWatch]) {
	shared := c.sharedPoll
	w := e.value
	defer shared.update(func() { shared.running-- })

	for {
		select {
		case after := <-w.resumed:
			r := pollResult{id: id, reply: c.nextResult(w, after)}
			if w.ctx.Err() != nil { // the client has closed the watch, and expects no result
				return
			}
			c.watches.endRead(e) // ends the read that conn.resume began, so the watch can expire again
			shared.update(func() { shared.ready = append(shared.ready, r) })
		case <-w.ctx.Done():
			return
		}
	}
}

// nextResult waits for the next reply of a watch. If the reply is large or an error, nextResult
// returns nil, and the client fetches it with a separate MethodWatch request.
func (c *conn) nextResult(w *remoteWatch, after uint64) (reply []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()

	defer func() {
		if p := recover(); p != nil {
			w.failure = c.reportPanic(protocol.MethodPoll, p)
		}
	}()

	reply, w.failure = w.pollSmall(after, c.quota)
	return reply
}

// update calls change under mu, and wakes the collecting request.
func (s *sharedPoll) update(change func()) {
	s.mu.Lock()
	change()
	s.mu.Unlock()
	syncutil.Signal(s.changed)
}

// count returns the number of uncollected results, and of the watches' worker goroutines.
func (s *sharedPoll) count() (results, workers int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.ready), s.running
}

// collect waits for the result of any watch, and returns it with the others that are ready. It does
// not wait if no watch has a worker goroutine. Only one call collects at a time.
func (s *sharedPoll) collect(ctx context.Context) (protocol.PollReply, error) {
	select {
	case s.collector <- struct{}{}:
		defer func() { <-s.collector }()
	case <-ctx.Done():
		return protocol.PollReply{}, errs.ContextError(ctx)
	}

	for {
		if results, workers := s.count(); results > 0 || workers == 0 {
			sched.Yield() // let the other workers that the same commit has woken finish
			return s.drain(), nil
		}
		select {
		case <-s.changed:
		case <-ctx.Done():
			return protocol.PollReply{}, errs.ContextError(ctx)
		}
	}
}

// drain returns a reply with the results that are ready, up to maxPollBytes. Equal results are sent
// once.
func (s *sharedPoll) drain() (reply protocol.PollReply) {
	const idSize, resultSize = 8, 24 // encoded bytes, without the WatchReply

	s.mu.Lock()
	defer s.mu.Unlock()

	positions := map[string]int{} // index in reply.Results, by encoded result
	taken := 0
	for size := 0; taken < len(s.ready) && size < maxPollBytes; taken++ {
		r := s.ready[taken]
		size += idSize
		switch i, seen := positions[string(r.reply)]; {
		case r.reply == nil: // large or an error: the client fetches it with a separate request
			reply.Separate = append(reply.Separate, r.id)
		case seen:
			reply.Results[i].IDs = append(reply.Results[i].IDs, r.id)
		default:
			positions[string(r.reply)] = len(reply.Results)
			reply.Results = append(reply.Results, protocol.PollResult{IDs: protocol.Numbers{r.id}, Reply: r.reply})
			size += resultSize + len(r.reply)
		}
	}

	s.ready = slices.Delete(s.ready, 0, taken)
	return reply
}
