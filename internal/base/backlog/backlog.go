// Package backlog provides a bounded buffer between a goroutine that receives changes and a
// goroutine that applies them in batches. It also decides which batches are written at background
// priority.
package backlog

import (
	"context"
	"sync"
)

// Queue is a FIFO queue that is bounded by the total size of its items. It is safe for concurrent
// use.
type Queue[T any] struct {
	capacity int
	size     func(T) int

	mu      sync.Mutex
	items   []T
	total   int           // sum of the items' sizes
	changed chan struct{} // closed when items changes
}

// New returns a queue with the given capacity, measured by the function size. An empty queue
// accepts an item of any size.
func New[T any](capacity int, size func(T) int) *Queue[T] {
	return &Queue[T]{capacity: capacity, size: size, changed: make(chan struct{})}
}

// Put blocks until the item fits, or ctx is done. If both the item and the last queued item have
// size 0, the new item replaces the queued item.
func (q *Queue[T]) Put(ctx context.Context, item T) error {
	size := q.size(item)
	return q.waitUntil(ctx, func() bool {
		if !q.hasRoom(size) {
			return false
		}
		if n := len(q.items); n > 0 && size == 0 && q.size(q.items[n-1]) == 0 {
			q.items = q.items[:n-1]
		}
		q.items = append(q.items, item)
		q.total += size
		return true
	})
}

// HasCapacity reports whether Put would accept item without blocking.
func (q *Queue[T]) HasCapacity(item T) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.hasRoom(q.size(item))
}

// hasRoom reports whether an item of this size fits. Any item fits while the queued items have a
// total size of 0. The caller holds mu.
func (q *Queue[T]) hasRoom(size int) bool { return q.total == 0 || q.total+size <= q.capacity }

// TakeAll removes and returns all items, without blocking. The result may be empty.
func (q *Queue[T]) TakeAll() (items []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	items = q.items
	q.items = nil
	q.total = 0
	q.notify()
	return items
}

// Take blocks until the queue is not empty. It removes and returns the first items, up to a total
// size of maxSize, but at least one item.
func (q *Queue[T]) Take(ctx context.Context, maxSize int) (items []T, err error) {
	err = q.waitUntil(ctx, func() bool {
		n, total := 0, 0
		for ; n < len(q.items); n++ {
			size := q.size(q.items[n])
			if n > 0 && total+size > maxSize {
				break
			}
			total += size
		}
		items = q.items[:n:n]
		q.items = q.items[n:]
		q.total -= total
		return n > 0
	})
	return items, err
}

// notify wakes all waiters. The caller holds mu.
func (q *Queue[T]) notify() {
	close(q.changed)
	q.changed = make(chan struct{})
}

// waitUntil calls tryUpdate with mu held, and again after each change to the queue, until tryUpdate
// returns true or ctx is done.
func (q *Queue[T]) waitUntil(ctx context.Context, tryUpdate func() bool) error {
	for {
		q.mu.Lock()
		done := tryUpdate()
		changed := q.changed
		if done {
			q.notify()
		}
		q.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
