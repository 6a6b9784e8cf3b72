package feed

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// maxQueued limits a watcher's queue of commits. If the queue overflows, the watcher is detached
// and reads the log itself.
const maxQueued = 256

// maxDequeueBytes is roughly how many bytes of commits a watcher takes from its queue at a time.
const maxDequeueBytes = 64 << 10

// Never is a timeout that never expires. It uses no timer, because tens of thousands of timers slow
// down the Go scheduler.
const Never = time.Duration(math.MaxInt64)

// Watcher receives the changes in some ranges of internal keys (see package keyspace). Only Close
// and Current may be called concurrently with other methods.
type Watcher struct {
	feed   *Feed
	ranges []util.Range
	woken  chan struct{} // signalled when the fields guarded by feed.mu change

	// Used by Next only:
	dequeued  []Commit // dequeued, but not returned yet
	fetched   fetchBuffer
	idleTimer *time.Timer // measures Next's timeout; reused between calls

	// Guarded by feed.mu.
	scanner  *logScanner // fills the queue; nil if the watcher is not attached
	waits    bool        // Next has returned everything before the queue, and is waiting
	detached bool        // the watcher reads the log itself until it has caught up
	closed   bool
	next     uint64   // first index that was neither dequeued nor read
	queue    []uint64 // indexes of entries with changes for this watcher
	err      error    // returned once the queue is empty
}

// Watch returns a watcher for the entries after an index. The caller must close it.
func (f *Feed) Watch(ranges []util.Range, after uint64) *Watcher {
	if f.openWatchers.Add(1) == 1 {
		syncutil.Signal(f.firstWatcher)
	}
	return &Watcher{feed: f, ranges: ranges, next: after + 1, woken: make(chan struct{}, 1)}
}

// ErrClosed is the error of Next after Close.
var ErrClosed = errors.New("watch closed")

// Close closes the watcher. A pending call of Next returns ErrClosed.
func (w *Watcher) Close() {
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	if !w.closed {
		w.feed.openWatchers.Add(-1)
	}
	w.closed, w.queue = true, nil
	w.unsubscribe()
}

// Rewind makes the watcher continue after an index, and drops its buffered commits.
func (w *Watcher) Rewind(after uint64) {
	w.dequeued, w.fetched = nil, fetchBuffer{}
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	w.next, w.detached, w.waits, w.queue, w.err = after+1, false, false, nil, nil
	w.unsubscribe()
}

// HasBuffered reports whether the watcher holds commits that Next has not returned yet.
func (w *Watcher) HasBuffered() bool { return len(w.dequeued)+len(w.fetched.commits) > 0 }

// Position returns the index up to which Next has returned everything.
func (w *Watcher) Position() uint64 {
	if len(w.dequeued) > 0 {
		return w.dequeued[0].Index - 1
	}
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	return w.next - 1
}

// unsubscribe removes the watcher from its scanner, and wakes it. The queue is kept. The caller
// holds feed.mu.
func (w *Watcher) unsubscribe() {
	if w.scanner != nil {
		w.scanner.attached.remove(w)
		w.scanner = nil
	}
	w.wake()
}

func (w *Watcher) wake() {
	syncutil.Signal(w.woken)
}

// enqueue adds an entry to the queue. The caller holds feed.mu.
func (w *Watcher) enqueue(index uint64) {
	switch last := len(w.queue) - 1; {
	case w.scanner == nil || index < w.next:
		return // already delivered
	case last >= 0 && w.queue[last] == index:
		return // the entry has several changes for this watcher
	case last+1 == maxQueued:
		w.detach()
		return
	}
	w.queue = append(w.queue, index)
	w.wake()
}

// detach drops the queue, and makes the watcher read the queued and all later entries from the log
// itself. The caller holds feed.mu.
func (w *Watcher) detach() {
	w.next = max(w.next, w.scanner.delivered+1)
	if len(w.queue) > 0 {
		w.next = w.queue[0]
	}
	w.detached, w.queue = true, nil
	w.unsubscribe()
}

// Next returns the next commit that has changes in the watcher's ranges, reduced to those changes.
//
// If no commit arrives within the timeout, and the watcher has read the log up to the index reach,
// Next returns a progress notification: a Commit without changes, which means that there were none
// up to its Index. The entry at reach must be applied. With the timeout Never, Next returns only
// changes.
func (w *Watcher) Next(ctx context.Context, timeout time.Duration, reach uint64) (Commit, error) {
	var idle <-chan time.Time
	for over := timeout <= 0; ; {
		if len(w.dequeued) > 0 {
			c := w.dequeued[0]
			w.dequeued[0] = Commit{}
			w.dequeued = w.dequeued[1:]
			return c, nil
		}
		t, err := w.nextStep(over, reach)
		switch {
		case err != nil:
			return Commit{}, err
		case t.dequeued:
			continue
		case t.read:
			if c, err := w.read(ctx, t.index); err != nil || len(c.Changes) > 0 {
				return c, err
			}
			continue
		case t.over:
			return Commit{Index: t.index}, nil
		}
		if idle == nil && !over && timeout != Never {
			w.startIdleTimer(timeout)
			defer w.idleTimer.Stop()
			idle = w.idleTimer.C
		}
		select {
		case <-w.woken:
		case <-t.reached:
		case <-idle:
			over = true
		case <-ctx.Done():
			return Commit{}, context.Cause(ctx)
		case <-w.feed.ctx.Done():
			return Commit{}, context.Cause(w.feed.ctx)
		}
	}
}

// Current reports whether Next is waiting, and has returned all changes up to an index, which must
// be applied. It waits until the feed has read that entry. It may be called concurrently with Next.
func (w *Watcher) Current(ctx context.Context, index uint64) bool {
	for {
		current, reached := w.checkCurrent(index)
		if reached == nil {
			return current
		}
		select {
		case <-reached:
		case <-ctx.Done():
			return false
		case <-w.feed.ctx.Done():
			return false
		}
	}
}

// checkCurrent is Current without waiting. If reached is not nil, the caller must wait for it and check
// again.
func (w *Watcher) checkCurrent(index uint64) (current bool, reached <-chan struct{}) {
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	switch {
	case !w.waits || w.scanner == nil:
		return false, nil
	case len(w.queue) > 0:
		return w.queue[0] > index, nil
	}
	return true, w.scanner.reached(index)
}

func (w *Watcher) startIdleTimer(timeout time.Duration) {
	if w.idleTimer == nil {
		w.idleTimer = time.NewTimer(timeout)
	} else {
		w.idleTimer.Reset(timeout)
	}
}

// step is the next action of Next. If no flag is set, Next waits.
type step struct {
	dequeued bool            // return a dequeued commit
	read     bool            // read the entry at index
	over     bool            // return a progress notification for index
	index    uint64          // unless read is set, the watcher has all changes up to here
	reached  <-chan struct{} // closed when the scanner has delivered Next's index reach; may be nil
}

// nextStep returns what Next must do next. It first moves queued commits to w.dequeued, as long as
// they are still in the scanner's cache. It attaches the watcher to a scanner if necessary.
//
// over means that Next's timeout has expired. The step is then a progress notification, provided
// that the watcher has read the log up to the index reach.
func (w *Watcher) nextStep(over bool, reach uint64) (t step, err error) {
	f := w.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	w.waits = false
	switch {
	case w.closed:
		return t, ErrClosed
	case f.ctx.Err() != nil:
		return t, context.Cause(f.ctx)
	}
	for size := 0; len(w.queue) > 0 && w.scanner != nil && size < maxDequeueBytes; {
		c := w.scanner.cache.get(w.queue[0])
		if c == nil {
			break
		}
		size += c.Size()
		w.dequeued = append(w.dequeued, c.Part(w.ranges))
		w.next, w.queue = w.queue[0]+1, w.queue[1:]
	}
	switch {
	case len(w.dequeued) > 0:
		return step{dequeued: true}, nil
	case len(w.queue) > 0:
		w.next, w.queue = w.queue[0]+1, w.queue[1:]
		return step{read: true, index: w.next - 1}, nil
	case w.err != nil:
		err, w.err = w.err, nil
		return t, err
	}
	// A detached watcher stays detached until it has caught up with the applied index.
	w.detached = w.detached && w.next <= f.source.Applied()
	if w.detached {
		w.next++
		return step{read: true, index: w.next - 1}, nil
	}
	if w.scanner == nil { // new, rewound, or detached and now caught up
		f.attach(w)
	}
	w.next = max(w.scanner.delivered+1, w.next) // so that Position never decreases
	t = step{index: w.next - 1, reached: w.scanner.reached(reach)}
	t.over = over && t.index >= reach
	// A result of Next may still be on its way to the client. Current must be false until Next is
	// called again, or a notification that is based on Current could overtake that result.
	w.waits = !t.over // false if Next is about to return
	return t, nil
}

// read returns an entry's changes in the watcher's ranges. After an error, the watcher is rewound
// so that it reads the entry again.
func (w *Watcher) read(ctx context.Context, index uint64) (Commit, error) {
	c, err := w.readEntry(ctx, index)
	if err != nil {
		w.Rewind(index - 1)
		return Commit{}, err
	}
	if c == nil {
		return Commit{}, nil
	}
	return c.Part(w.ranges), nil
}

// readEntry returns all changes of a log entry, or nil if it has none, bypassing the scanners. If
// the local log no longer has the entry, it fetches the changes in the watcher's ranges from
// another member.
func (w *Watcher) readEntry(ctx context.Context, index uint64) (*Commit, error) {
	if c, covered := w.fetched.get(index); covered {
		return c, nil
	}
	select {
	case w.feed.detachedReads <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-w.feed.ctx.Done():
		return nil, context.Cause(w.feed.ctx)
	}
	c, err := w.feed.source.Read(index)
	<-w.feed.detachedReads
	if errors.Is(err, ErrCompacted) {
		return w.fetched.fetch(ctx, w.feed.source, index, w.ranges)
	}
	return c, err
}
