package bulk

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

const (
	// opOverhead is the number of bytes that take the leader as long as one operation does.
	opOverhead = 256
	// fullBatch is the size at which a batch takes no further write: about 700 rows of 120 bytes. Four
	// times as much is a quarter faster on a LAN, but delays other writers four times as long.
	fullBatch = 256 << 10
)

// queue holds the writes that wait for the next batch. Only one batch is in flight, since a session
// deduplicates concurrent writes but does not order them.
type queue struct {
	db *skiff.DB // the handle of Run

	mu        sync.Mutex
	changed   sync.Cond // broadcast when any of the fields below changes
	waiting   []write
	size      int   // of waiting
	accepted  int64 // writes since the start
	committed int64 // how many of those are committed
	closed    bool
	err       error // nil or an *Error
}

func newQueue(db *skiff.DB) *queue {
	q := &queue{db: db}
	q.changed.L = &q.mu
	return q
}

// add blocks while the next batch is full, and then appends w to it.
func (q *queue) add(w write) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.size >= fullBatch && q.err == nil {
		q.changed.Wait()
	}
	switch {
	case q.err != nil:
		return q.err
	case q.closed:
		return leveldb.ErrClosed
	}

	q.waiting = append(q.waiting, w)
	q.size += max(w.size, opOverhead) // an empty write takes memory too
	q.accepted++
	q.changed.Broadcast()
	return nil
}

func (q *queue) flush() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	target := q.accepted
	for q.committed < target && q.err == nil {
		q.changed.Wait()
	}
	return q.err
}

func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.changed.Broadcast()
}

// commitUntilClosed returns when the queue is closed and empty, or when a write has failed.
func (q *queue) commitUntilClosed(ctx context.Context) {
	for {
		writes := q.take()
		if len(writes) == 0 {
			return
		}
		if err := q.commitInParts(ctx, writes); err != nil {
			return
		}
	}
}

// take blocks until writes are waiting or the queue is closed, and removes all writes.
func (q *queue) take() []write {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.waiting) == 0 && !q.closed {
		q.changed.Wait()
	}

	writes := q.waiting
	q.waiting = make([]write, 0, len(writes))
	q.size = 0
	q.changed.Broadcast()
	return writes
}

// commitInParts commits writes as one batch if it can, and halves the batch after each refusal. So a
// write fails only if it fails alone, whatever the node's limits are.
func (q *queue) commitInParts(ctx context.Context, writes []write) error {
	count := len(writes)
	for len(writes) > 0 {
		count = min(count, len(writes))
		err := q.commit(ctx, writes[:count])
		if count > 1 && isRefusal(err) {
			count = (count + 1) / 2
			continue
		}

		q.record(int64(count), err)
		if err != nil {
			return err
		}
		writes = writes[count:]
	}
	return nil
}

// isRefusal reports whether a batch was certainly not applied, and a part of it might succeed. Full
// disks still take small batches of deletions.
func isRefusal(err error) bool {
	return errors.Is(err, skiff.ErrRejected) || errors.Is(err, skiff.ErrNotApplied) && errors.Is(err, skiff.ErrNoSpace)
}

// commit applies writes atomically. Only a transaction can give each write its own options.
func (q *queue) commit(ctx context.Context, writes []write) error {
	var batch leveldb.Batch
	if !slices.ContainsFunc(writes, func(w write) bool { return w.db != q.db || w.also != nil }) {
		for _, w := range writes {
			w.appendTo(&batch)
		}
		return q.db.WithContext(ctx).Write(&batch, nil)
	}

	return q.db.Update(ctx, func(tx *skiff.Tx) error {
		for _, w := range writes {
			if err := w.applyTo(tx); err != nil {
				return err
			}
		}
		return nil
	})
}

// record notes the result of a commit of count writes.
func (q *queue) record(count int64, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if err == nil || errors.Is(err, skiff.ErrNotEverywhere) {
		q.committed += count
	}
	switch {
	case errors.Is(err, skiff.ErrUnknownOutcome):
		q.err = &Error{Committed: q.committed, Unknown: count, Err: err}
	case err != nil:
		q.err = &Error{Committed: q.committed, Err: err}
	}
	q.changed.Broadcast()
}
