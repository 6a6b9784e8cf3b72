package outbox

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// putRequest is one call of PutAll that waits for the spool's writer.
type putRequest struct {
	events [][]byte
	size   int           // total size of the events
	keys   [][]byte      // keys of the stored events, which are a prefix of events
	err    error         // why the remaining events were not stored
	done   chan struct{} // closed when keys and err are set
}

// groupBytes limits the size of a group commit. A single request may exceed it.
const groupBytes = 4 << 20

// eventOverhead is the number of bytes that each event counts against Options.MaxBytes in addition
// to its size.
const eventOverhead = 100

// enqueue queues a request for run. It returns ErrClosed if the spool has stopped.
func (s *spool) enqueue(e *putRequest) error {
	s.queue.Lock()
	defer s.queue.Unlock()
	if s.stopped {
		return ErrClosed
	}
	s.queued = append(s.queued, e)
	s.signal()
	return nil
}

// signal wakes run.
func (s *spool) signal() {
	syncutil.Signal(s.wake)
}

// add stores events, and returns their keys. After an error, only the events with a returned key
// are stored, except that more may be stored if ctx is done.
func (s *spool) add(ctx context.Context, events [][]byte) ([][]byte, error) {
	e := &putRequest{done: make(chan struct{})}
	for _, event := range events {
		e.events = append(e.events, bytes.Clone(event)) // the caller may reuse its buffer once ctx is done
		e.size += len(event)
	}
	if err := s.enqueue(e); err != nil {
		return nil, err
	}
	select {
	case <-e.done:
		return e.keys, e.err
	case <-ctx.Done():
		if s.withdraw(e) {
			return nil, fmt.Errorf("outbox %s: %w", s.dir, errs.ContextCause(ctx))
		}
		return nil, fmt.Errorf("outbox %s: %w; the event may be stored", s.dir, errs.ContextCause(ctx))
	}
}

// withdraw removes a canceled request from the queue. It returns false if the writer has already
// taken the request.
func (s *spool) withdraw(e *putRequest) bool {
	s.queue.Lock()
	defer s.queue.Unlock()
	i := slices.Index(s.queued, e)
	if i >= 0 {
		s.queued = slices.Delete(slices.Clone(s.queued), i, i+1) // clone: take returns slices of the same array
	}
	return i >= 0
}

// run writes queued requests until the spool has stopped and the queue is empty.
func (s *spool) run() {
	for range s.wake {
		for group := s.take(); len(group) > 0; group = s.take() {
			s.write(group)
		}
		s.queue.Lock()
		ended := s.stopped && len(s.queued) == 0
		s.queue.Unlock()
		if ended {
			return
		}
	}
}

// take removes the requests for the next group commit from the queue.
func (s *spool) take() []*putRequest {
	s.queue.Lock()
	defer s.queue.Unlock()
	n := 0
	for size := 0; n < len(s.queued) && (n == 0 || size+s.queued[n].size <= groupBytes); n++ {
		size += s.queued[n].size
	}
	group := s.queued[:n:n]
	s.queued = s.queued[n:]
	return group
}

// write stores a group of requests with one sync, and completes them.
func (s *spool) write(group []*putRequest) {
	s.writer.Lock()
	defer s.writer.Unlock()
	s.mu.Lock()
	next, name := s.put, s.parts[len(s.parts)-1].name
	waiting := s.put.Bytes - s.dropped.Bytes + eventOverhead*(s.put.Count-s.dropped.Count)
	s.writing = s.now()
	now := s.writing.UnixNano()
	s.mu.Unlock()
	var b leveldb.Batch
	for _, e := range group {
		for _, event := range e.events {
			size := int64(len(event))
			if waiting+size+eventOverhead > s.options.MaxBytes {
				e.err = fmt.Errorf("%w: %d bytes of events are pending", ErrFull, waiting)
				break
			}
			waiting += size + eventOverhead
			next.Last, next.Count, next.Bytes = next.Last+1, next.Count+1, next.Bytes+size
			next.Time = max(now, next.Time+1) // keeps keys ordered if the clock goes back
			key := keyOf(s.options.Prefix, time.Unix(0, next.Time), name)
			e.keys = append(e.keys, key)
			b.Put(numbered(eventPrefix, next.Last), encodeEvent(next.Time, key, event))
		}
	}
	var err error
	if free, known := s.freeSpace(s.dir); known && free < diskReserve {
		err = fmt.Errorf("outbox %s: %w: the last %d MiB are reserved for delivering pending events", s.dir, syscall.ENOSPC, diskReserve>>20)
	} else if b.Len() > 0 {
		b.Put(putKey, encode(next))
		err = s.use(func(db *leveldb.DB) error {
			err := db.Write(&b, &opt.WriteOptions{Sync: true})
			if err == nil { // update s.put before reopen can run, which removes later events
				s.mu.Lock()
				s.put = next
				close(s.more)
				s.more = make(chan struct{})
				s.mu.Unlock()
			}
			return err
		})
	}
	s.mu.Lock()
	s.writing = time.Time{}
	s.mu.Unlock()
	for _, e := range group {
		if len(e.keys) > 0 && err != nil {
			e.keys, e.err = nil, err
		}
		close(e.done)
	}
}

// stopAccepting makes the spool refuse new events. It returns false if the spool had already
// stopped.
func (s *spool) stopAccepting() bool {
	s.queue.Lock()
	defer s.queue.Unlock()
	if s.stopped {
		return false
	}
	s.stopped = true
	close(s.closed)
	s.signal()
	return true
}
