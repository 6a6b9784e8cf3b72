// Package keyqueue provides per-key FIFO locks that serialize the retries of transactions on hot
// keys.
//
// The locks are advisory: correctness does not depend on them. With them, optimistic transactions
// that conflict repeatedly waste less work, and are served in order of arrival. So the queues are
// kept only in memory, and a lock that is not released expires after [Limit].
package keyqueue

import (
	"container/list"
	"context"
	"errors"
	"hash/fnv"
	"sync"
	"time"
)

const (
	// Limit is the longest time for which a lock is held.
	Limit = 500 * time.Millisecond
	// MaxWaiting limits the total number of waiters and lock holders, across all keys.
	MaxWaiting = 1 << 14
)

// ErrFull means that MaxWaiting has been reached.
var ErrFull = errors.New("too many transactions are queued on hot keys")

// Queues holds one lock queue per key hash, see [HashKey]. It is safe for concurrent use. The zero
// value is ready to use.
type Queues struct {
	mu      sync.Mutex
	lastID  uint64
	tickets map[uint64]*ticket    // by ID
	byHash  map[uint64]*list.List // tickets by key hash, in FIFO order; the first holds the lock
}

// ticket is one caller's entry in a queue, as a waiter or as the lock holder.
type ticket struct {
	id      uint64
	keyHash uint64
	element *list.Element
	granted chan struct{} // closed when the lock is granted
	expiry  *time.Timer   // set when the lock is granted
}

// Contended reports whether the queue was non-empty when the lock with this ID was requested. The
// lowest bit of the ID stores that.
func Contended(id uint64) bool { return id%2 == 1 }

// Take blocks until it has the lock for a key hash, or until ctx is done. The caller passes id to
// End to release the lock.
func (q *Queues) Take(ctx context.Context, keyHash uint64) (id uint64, err error) {
	t, err := q.enqueue(keyHash)
	if err != nil {
		return 0, err
	}
	select {
	case <-t.granted:
		return t.id, nil
	case <-ctx.Done():
		q.End(t.id)
		return 0, context.Cause(ctx)
	}
}

// enqueue adds a ticket to the end of a queue, and grants it the lock if the queue was empty. IDs
// advance by 2, and are odd if the queue was not empty, see Contended.
func (q *Queues) enqueue(keyHash uint64) (*ticket, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.tickets) >= MaxWaiting {
		return nil, ErrFull
	}
	if q.tickets == nil {
		q.tickets = map[uint64]*ticket{}
		q.byHash = map[uint64]*list.List{}
	}
	q.lastID += 2
	t := &ticket{id: q.lastID, keyHash: keyHash, granted: make(chan struct{})}
	if q.byHash[keyHash] == nil {
		q.byHash[keyHash] = list.New()
	} else {
		t.id++ // an odd ID tells the caller that the lock was contended
	}
	q.tickets[t.id] = t
	t.element = q.byHash[keyHash].PushBack(t)
	q.grantFirst(keyHash)
	return t, nil
}

// End releases a lock, or removes its waiter from the queue. It does nothing if the lock was
// already released or has expired.
func (q *Queues) End(id uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := q.tickets[id]
	if t == nil {
		return
	}
	delete(q.tickets, id)
	q.byHash[t.keyHash].Remove(t.element)
	if t.expiry != nil {
		t.expiry.Stop()
	}
	q.grantFirst(t.keyHash)
}

// grantFirst grants the lock to the first ticket in a queue, unless that ticket already holds it. It
// deletes an empty queue. The caller holds mu.
func (q *Queues) grantFirst(keyHash uint64) {
	first := q.byHash[keyHash].Front()
	if first == nil {
		delete(q.byHash, keyHash)
		return
	}
	if t := first.Value.(*ticket); t.expiry == nil { // not granted yet
		t.expiry = time.AfterFunc(Limit, func() { q.End(t.id) })
		close(t.granted)
	}
}

// HashKey returns the hash that selects a key's queue. Keys with the same hash share a queue.
func HashKey(key []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(key)
	return h.Sum64()
}
