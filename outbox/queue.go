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
)

// putRequest has events that wait to be written.
type putRequest struct {
	events [][]byte
	size   int           // of all events
	keys   [][]byte      // of those that are stored, which are the first ones
	err    error         // why the others are not
	done   chan struct{} // closed when keys and err are set
}

// groupBytes is how many bytes of events are written at once, unless one is larger.
const groupBytes = 4 << 20

// eventOverhead is what an event counts in Options.MaxBytes besides its size.
const eventOverhead = 100

// enqueue returns an error if the spool has ended.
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
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// add writes events, and returns their keys. After an error, only the first ones are stored, which have keys.
func (s *spool) add(ctx context.Context, events [][]byte) ([][]byte, error) {
	e := &putRequest{done: make(chan struct{})}
	for _, event := range events {
		e.events = append(e.events, bytes.Clone(event)) // the caller may give up, and use it for something else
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
			return nil, fmt.Errorf("outbox %s: %w", s.dir, errs.Ended(ctx))
		}
		return nil, fmt.Errorf("outbox %s: %w; the event may be stored", s.dir, errs.Ended(ctx))
	}
}

// withdraw removes events that nobody waits for any more. It returns false if they are being written.
func (s *spool) withdraw(e *putRequest) bool {
	s.queue.Lock()
	defer s.queue.Unlock()
	i := slices.Index(s.queued, e)
	if i >= 0 {
		s.queued = slices.Delete(slices.Clone(s.queued), i, i+1) // take returns parts of the same array
	}
	return i >= 0
}

// run writes what is queued, until the spool has ended.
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

// take returns the next events to write at once.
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

// write writes events with one sync, and answers their callers.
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
				e.err = fmt.Errorf("%w: %d bytes of events wait for their delivery", ErrFull, waiting)
				break
			}
			waiting += size + eventOverhead
			next.Last, next.Count, next.Bytes = next.Last+1, next.Count+1, next.Bytes+size
			next.Time = max(now, next.Time+1) // a clock that goes back does not change the order
			key := keyOf(s.options.Prefix, time.Unix(0, next.Time), name)
			e.keys = append(e.keys, key)
			b.Put(numbered(eventPrefix, next.Last), encodeEvent(next.Time, key, event))
		}
	}
	var err error
	if free, known := s.freeSpace(s.dir); known && free < diskReserve {
		err = fmt.Errorf("outbox %s: %w: the last %d MiB are kept for the delivery", s.dir, syscall.ENOSPC, diskReserve>>20)
	} else if b.Len() > 0 {
		b.Put(putKey, encode(next))
		err = s.use(func(db *leveldb.DB) error {
			err := db.Write(&b, &opt.WriteOptions{Sync: true})
			if err == nil { // before openAgain can run, which removes what comes after s.put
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

// stopAccepting lets no more events in. It returns false if that was so already.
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
