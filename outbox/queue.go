package outbox

import (
	"bytes"
	"cmp"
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

// enqueue queues a request for runWriter. It returns ErrClosed if the spool has stopped.
func (s *spool) enqueue(request *putRequest) error {
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	if s.stopped {
		return ErrClosed
	}
	s.queued = append(s.queued, request)
	s.wakeWriter()
	return nil
}

func (s *spool) wakeWriter() {
	syncutil.Signal(s.wake)
}

// addEvents stores events, and returns their keys. After an error, only the events with a returned
// key are stored, except that more may be stored if ctx is done.
func (s *spool) addEvents(ctx context.Context, events [][]byte) ([][]byte, error) {
	request := &putRequest{done: make(chan struct{})}
	for _, event := range events {
		request.events = append(request.events, bytes.Clone(event)) // the caller may reuse its buffer once ctx is done
		request.size += len(event)
	}

	if err := s.enqueue(request); err != nil {
		return nil, err
	}

	select {
	case <-request.done:
		return request.keys, request.err
	case <-ctx.Done():
		if s.withdraw(request) {
			return nil, fmt.Errorf("outbox %s: %w", s.dir, errs.ContextCause(ctx))
		}
		return nil, fmt.Errorf("outbox %s: %w; the event may be stored", s.dir, errs.ContextCause(ctx))
	}
}

// withdraw removes a canceled request from the queue. It returns false if the writer has already
// taken the request.
func (s *spool) withdraw(request *putRequest) bool {
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	i := slices.Index(s.queued, request)
	if i >= 0 {
		s.queued = slices.Delete(slices.Clone(s.queued), i, i+1) // clone: takeGroup returns slices of the same array
	}
	return i >= 0
}

// runWriter writes queued requests until the spool has stopped and the queue is empty.
func (s *spool) runWriter() {
	for range s.wake {
		for group := s.takeGroup(); len(group) > 0; group = s.takeGroup() {
			s.writeGroup(group)
		}

		s.queueMu.Lock()
		drained := s.stopped && len(s.queued) == 0
		s.queueMu.Unlock()
		if drained {
			return
		}
	}
}

// takeGroup removes the requests for the next group commit from the queue.
func (s *spool) takeGroup() []*putRequest {
	s.queueMu.Lock()
	defer s.queueMu.Unlock()

	n, size := 0, 0
	for _, request := range s.queued {
		size += request.size
		if n > 0 && size > groupBytes { // the first request always fits
			break
		}
		n++
	}

	group := s.queued[:n:n]
	s.queued = s.queued[n:]
	return group
}

// writeGroup stores the events of a group of requests with one sync, and completes the requests.
func (s *spool) writeGroup(group []*putRequest) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()

	batch, totals := s.numberEvents(group)
	err := s.storeEvents(batch, totals)

	s.mu.Lock()
	s.writeStart = time.Time{}
	s.mu.Unlock()

	for _, request := range group {
		if len(request.keys) > 0 && err != nil {
			request.keys = nil
			request.err = err
		}
		close(request.done)
	}
}

// numberEvents assigns sequence numbers, timestamps and keys to the events that fit into the outbox.
// It returns their batch, and the totals that include them. It sets writeStart, which the caller resets.
func (s *spool) numberEvents(group []*putRequest) (batch *leveldb.Batch, totals counters) {
	s.mu.Lock()
	totals = s.stored
	lastPart := s.parts[len(s.parts)-1]
	pendingEvents := s.stored.Count - s.dropped.Count
	pendingBytes := s.stored.Bytes - s.dropped.Bytes + eventOverhead*pendingEvents
	s.writeStart = s.now() // keeps watermark from passing these events until they are stored
	now := s.writeStart.UnixNano()
	s.mu.Unlock()

	batch = new(leveldb.Batch)
	for _, request := range group {
		for _, event := range request.events {
			size := int64(len(event))
			if pendingBytes+size+eventOverhead > s.options.MaxBytes {
				request.err = fmt.Errorf("%w: %d bytes of events are pending", ErrFull, pendingBytes)
				break
			}

			pendingBytes += size + eventOverhead
			totals.Last++
			totals.Count++
			totals.Bytes += size
			totals.Time = max(now, totals.Time+1) // keeps keys ordered if the clock goes back

			key := eventKey(s.options.Prefix, time.Unix(0, totals.Time), lastPart.name)
			request.keys = append(request.keys, key)
			batch.Put(numberedKey(eventPrefix, totals.Last), encodeEvent(totals.Time, key, event))
		}
	}

	if batch.Len() > 0 { // in case the write that began the part is lost
		batch.Put(numberedKey(partPrefix, lastPart.first), lastPart.encode())
	}
	return batch, totals
}

// storeEvents writes and syncs a batch of events with the new totals, and then announces the events.
func (s *spool) storeEvents(batch *leveldb.Batch, totals counters) error {
	if free, known := s.freeSpace(s.dir); known && free < diskReserve {
		return fmt.Errorf("outbox %s: %w: the last %d MiB are reserved for delivering pending events",
			s.dir, syscall.ENOSPC, diskReserve>>20)
	}
	if batch.Len() == 0 {
		return nil
	}

	batch.Put(storedKey, encodeCounters(totals))
	var journalErr error // must not close the database, whose memtable may have the only copy of events
	err := s.withDB(func(db *leveldb.DB) error {
		if journalErr = s.journal.check(); journalErr != nil {
			return nil //nolint:nilerr // returned below
		}
		if err := db.Write(batch, &opt.WriteOptions{Sync: true}); err != nil {
			return err
		}

		// Update s.stored before reopen can run, which removes later events.
		s.mu.Lock()
		defer s.mu.Unlock()
		s.stored = totals
		close(s.eventsStored)
		s.eventsStored = make(chan struct{})
		return nil
	})
	return cmp.Or(err, s.dbError(journalErr))
}

// stopAccepting makes the spool refuse new events. It returns false if the spool had already
// stopped.
func (s *spool) stopAccepting() bool {
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	if s.stopped {
		return false
	}

	s.stopped = true
	close(s.closed)
	s.wakeWriter()
	return true
}
