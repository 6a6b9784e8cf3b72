package server

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// maxPollBytes is the size at which a PollReply accepts no more results. It keeps the reply within
// the budget for small messages, which never wait for large ones.
const maxPollBytes = 48 << 10

// sharedPoll passes the results of a connection's watches to its MethodPoll requests. See
// [protocol.PollRequest] for the protocol.
//
// Each watch has a worker goroutine, so a watch that reads old log entries delays no other watch.
// A worker holds at most one result, of at most smallReply bytes.
type sharedPoll struct {
	results   chan pollResult // unbuffered: closing a watch drops its result
	requests  chan struct{}   // semaphore for the requests that wait
	collector chan struct{}   // held by the one request that receives from results

	workers sync.WaitGroup
	running atomic.Int64  // number of workers
	exited  chan struct{} // signalled when a worker has exited
}

type pollResult struct {
	id    uint64
	reply []byte // nil if the client has to send a separate request
}

func newSharedPoll() *sharedPoll {
	return &sharedPoll{
		results: make(chan pollResult), requests: make(chan struct{}, protocol.MaxPolls),
		collector: make(chan struct{}, 1), exited: make(chan struct{}, 1),
	}
}

// poll serves MethodPoll. It does not wait if the connection has no workers, so that a connection
// without watches becomes idle.
func (c *conn) poll(ctx context.Context, payload []byte) ([]byte, error) {
	var r protocol.PollRequest
	if err := msgpackutil.Unmarshal(payload, &r); err != nil {
		return nil, fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
	}
	if len(r.IDs) > maxWatches || len(r.IDs) != len(r.After) {
		return nil, protocol.ErrMalformed
	}
	var reply protocol.PollReply
	for i, id := range r.IDs {
		if !c.resume(id, r.After[i]) {
			reply.Separate = append(reply.Separate, id)
		}
	}
	if len(reply.Separate) > 0 {
		return msgpack.Marshal(&reply) // at most smallReply bytes
	}
	select {
	case c.shared.requests <- struct{}{}:
		defer func() { <-c.shared.requests }() // also bounds the replies that wait for memory
	default:
		return msgpack.Marshal(&reply)
	}
	data, err := protocol.Encode(c.shared.collect(ctx))
	if len(data) > smallReply && c.quota.replies.Acquire(ctx, len(data)) != nil {
		return nil, errs.ContextError(ctx)
	}
	return data, err
}

// resume makes a watch produce its next result, and reports whether it will. The watch counts as
// being read until the result is collected, so it cannot expire before then.
func (c *conn) resume(id, after uint64) bool {
	e, err := c.watches.beginRead(id)
	if err != nil {
		return false
	}
	e.value.startWorker.Do(func() {
		c.shared.running.Add(1)
		c.shared.workers.Go(func() { c.runWorker(id, e) })
	})
	select {
	case e.value.resumed <- after:
		return true
	default: // the client has resumed the watch again without waiting for its result
		c.watches.endRead(e)
		return false
	}
}

// runWorker produces one result for each resumption of a watch, until the watch is closed.
func (c *conn) runWorker(id uint64, e *entry[*remoteWatch]) {
	defer c.shared.workerExited()
	for w := e.value; ; c.watches.endRead(e) {
		select {
		case after := <-w.resumed:
			select {
			case c.shared.results <- pollResult{id, c.nextResult(w, after)}:
			case <-w.ctx.Done():
				return
			}
		case <-w.ctx.Done():
			return
		}
	}
}

// nextResult waits for the next reply of a watch. If that is large or an error, nextResult returns
// nil and leaves it to the client's next separate request.
func (c *conn) nextResult(w *remoteWatch, after uint64) (reply []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() {
		if p := recover(); p != nil {
			w.failure = c.panicked(protocol.MethodPoll, p)
		}
	}()
	reply, w.failure = w.pollSmall(after, c.quota)
	return reply
}

func (s *sharedPoll) workerExited() {
	s.running.Add(-1)
	syncutil.Signal(s.exited)
}

// collect waits for a result, and returns it with all others that are ready.
func (s *sharedPoll) collect(ctx context.Context) (protocol.PollReply, error) {
	select {
	case s.collector <- struct{}{}:
		defer func() { <-s.collector }()
	case <-ctx.Done():
		return protocol.PollReply{}, errs.ContextError(ctx)
	}
	for s.running.Load() > 0 {
		select {
		case first := <-s.results:
			runtime.Gosched() // let the other workers that the same commit has woken finish
			return s.drain(first), nil
		case <-s.exited:
		case <-ctx.Done():
			return protocol.PollReply{}, errs.ContextError(ctx)
		}
	}
	return protocol.PollReply{}, nil
}

// drain returns a reply with r and the results that are ready. Equal results are sent once.
func (s *sharedPoll) drain(r pollResult) (reply protocol.PollReply) {
	const idSize, resultSize = 9, 16 // bytes in msgpack, without the WatchReply
	positions := map[string]int{}    // in reply.Results
	for size := 0; ; {
		switch i, seen := positions[string(r.reply)]; {
		case r.reply == nil:
			reply.Separate = append(reply.Separate, r.id)
		case seen:
			reply.Results[i].IDs = append(reply.Results[i].IDs, r.id)
		default:
			positions[string(r.reply)] = len(reply.Results)
			reply.Results = append(reply.Results, protocol.PollResult{IDs: []uint64{r.id}, Reply: r.reply})
			size += resultSize + len(r.reply)
		}
		if size += idSize; size >= maxPollBytes {
			return reply
		}
		select {
		case r = <-s.results:
		default:
			return reply
		}
	}
}
