package storage

import (
	"sync"
	"time"
)

// goleveldb deletes obsolete tables on the goroutine that counts their references. If a flush or a
// compaction commits meanwhile, all reads and writes wait for that goroutine. A long-lived iterator,
// as in a snapshot transfer or a backup, makes hundreds of tables obsolete at once. At 10 ms per file,
// the stall is long enough for an election (TestUpstreamRemovingTablesBlocksReads).
//
// So a burst of deletions continues in the background. Its first deletions still block, which keeps
// ordinary compactions from getting ahead of them.
//
// Invariant: a deletion is deferred only while the store is open and the disk has ampleSpace. On a
// fuller disk, the next compaction needs the space. After an open, the node checks the free space.

const (
	// maxBlocking is how long the deletions of one burst may block their callers.
	maxBlocking = 100 * time.Millisecond
	// burstGap is the pause between two deletions that ends a burst. goleveldb makes the deletions of
	// a burst in one loop.
	burstGap = 100 * time.Millisecond
	// ampleSpace is the free space, in bytes, from which deletions may be deferred. It exceeds three
	// default disk reserves.
	ampleSpace = 1 << 30
)

// tableRemover deletes tables by their file number. It is safe for concurrent use.
type tableRemover struct {
	// removeQueued deletes a table in the background. It must not hold a lock that goleveldb needs. A
	// failure leaves a table that is not in the manifest, which goleveldb deletes at the next open.
	removeQueued func(number int64)
	// free returns the free space on the disk in bytes, if that is known.
	free func() (bytes int64, known bool)

	mu         sync.Mutex
	enabled    bool               // deletions may be deferred
	blocked    time.Duration      // by the current burst
	lastRemove time.Time          // when remove last returned
	queue      map[int64]struct{} // empty unless the worker runs
	current    *removal           // nil unless the worker runs
	worker     sync.WaitGroup
}

// removal is a deletion that the worker has begun.
type removal struct {
	number int64
	done   chan struct{}
}

func newTableRemover(removeQueued func(number int64), free func() (int64, bool)) *tableRemover {
	return &tableRemover{removeQueued: removeQueued, free: free, queue: map[int64]struct{}{}}
}

// enable allows deletions in the background, until close.
func (r *tableRemover) enable() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.enabled = true
}

func (r *tableRemover) hasAmpleSpace() bool {
	free, known := r.free()
	return known && free >= ampleSpace
}

// remove calls removeNow and returns its error, or else queues the deletion.
func (r *tableRemover) remove(number int64, removeNow func() error) error {
	if r.enqueueInLongBurst(number) {
		return nil
	}
	begun := time.Now()
	err := removeNow()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.blocked += time.Since(begun)
	r.lastRemove = time.Now()
	return err
}

// enqueueInLongBurst queues a deletion if the current burst has blocked for maxBlocking.
func (r *tableRemover) enqueueInLongBurst(number int64) (queued bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.lastRemove) >= burstGap {
		r.blocked = 0
	}
	if r.blocked < maxBlocking || !r.enabled || !r.hasAmpleSpace() {
		return false
	}
	r.lastRemove = time.Now()
	r.queue[number] = struct{}{}
	if r.current == nil {
		first := r.beginNext()
		r.worker.Go(func() { r.drain(first) })
	}
	return true
}

// beginNext moves a table from the queue to current. It returns nil if the queue is empty. The caller
// holds mu.
func (r *tableRemover) beginNext() *removal {
	r.current = nil
	for number := range r.queue {
		delete(r.queue, number)
		r.current = &removal{number: number, done: make(chan struct{})}
		break
	}
	return r.current
}

// drain deletes tables until the queue is empty.
func (r *tableRemover) drain(next *removal) {
	for next != nil {
		r.removeQueued(next.number)
		close(next.done)
		r.mu.Lock()
		next = r.beginNext()
		r.mu.Unlock()
	}
}

// cancel must precede the creation of a table. goleveldb can reuse the number of a table whose
// deletion is queued, and that deletion must not hit the new file.
func (r *tableRemover) cancel(number int64) {
	r.mu.Lock()
	delete(r.queue, number)
	current := r.current
	r.mu.Unlock()
	if current != nil && current.number == number {
		<-current.done
	}
}

// close waits for the current deletion, and leaves the queued tables to the next open. On a nearly
// full disk it waits for them too, because goleveldb's open writes files before it deletes any.
func (r *tableRemover) close() {
	r.mu.Lock()
	r.enabled = false
	if len(r.queue) > 0 && r.hasAmpleSpace() {
		clear(r.queue)
	}
	r.mu.Unlock()
	r.worker.Wait()
}
