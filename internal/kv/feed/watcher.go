package feed

import (
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// maxQueued limits a watcher's queue of commits. If the queue overflows, the watcher is detached
// and reads the log itself.
const maxQueued = 256

// maxDequeueBytes is roughly how many bytes of commits a watcher takes from its queue at a time.
const maxDequeueBytes = 64 << 10

// Watcher receives the changes in some ranges of internal keys (see package keyspace). Only Close
// may be called concurrently with other methods.
type Watcher struct {
	feed   *Feed
	ranges []util.Range
	woken  chan struct{} // signalled when the fields guarded by feed.mu change

	// Used by Next only:
	dequeued  []Commit // dequeued, but not returned yet
	fetched   fetchBuffer
	idleTimer *time.Timer // measures Next's timeout; reused between calls

	// Guarded by feed.mu.
	scanner   *logScanner // fills the queue; nil if the watcher is not attached
	detached  bool        // the watcher reads the log itself until it has caught up
	closed    bool
	nextIndex uint64   // first index that was neither dequeued nor read
	queue     []uint64 // indexes of entries with changes for this watcher
	err       error    // returned once the queue is empty
}

// Watch returns a watcher for the entries after an index. The caller must close it.
func (f *Feed) Watch(ranges []util.Range, after uint64) *Watcher {
	if f.openWatchers.Add(1) == 1 {
		syncutil.Signal(f.firstWatcher)
	}
	return &Watcher{feed: f, ranges: ranges, nextIndex: after + 1, woken: make(chan struct{}, 1)}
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
	w.closed = true
	w.queue = nil
	w.unsubscribe()
}

// Rewind makes the watcher continue after a log index, and drops its buffered commits. The next
// call of Next attaches it to a suitable log scanner.
func (w *Watcher) Rewind(after uint64) {
	w.dequeued = nil
	w.fetched = fetchBuffer{}
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	w.nextIndex = after + 1
	w.detached = false
	w.queue = nil
	w.err = nil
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
	return w.nextIndex - 1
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

// enqueue adds the log index of an entry to the queue, or detaches the watcher if the queue is
// full. The caller holds feed.mu.
func (w *Watcher) enqueue(index uint64) {
	switch {
	case w.scanner == nil:
		return // an earlier change in this entry has detached the watcher
	case index < w.nextIndex:
		return // the watcher does not need this entry
	case len(w.queue) > 0 && w.queue[len(w.queue)-1] == index:
		return // the entry has several changes for this watcher
	case len(w.queue) == maxQueued:
		w.detach()
		return
	}
	w.queue = append(w.queue, index)
	w.wake()
}

// detach takes the watcher off its shared log scanner, and drops its queue. The watcher then reads
// the log itself, from the first entry that it has not consumed. The caller holds feed.mu.
func (w *Watcher) detach() {
	w.nextIndex = max(w.nextIndex, w.scanner.delivered+1)
	if len(w.queue) > 0 {
		w.nextIndex = w.queue[0]
	}
	w.detached = true
	w.queue = nil
	w.unsubscribe()
}

// Next returns the next commit that has changes in the watcher's ranges, reduced to those changes.
//
// If no commit arrives within the timeout, and the watcher has read the log up to minProgress, Next
// returns a progress notification: a Commit without changes, which means that there were none up to
// its Index. The entry at the log index minProgress must be applied.
func (w *Watcher) Next(ctx context.Context, timeout time.Duration, minProgress uint64) (Commit, error) {
	var idle <-chan time.Time // nil until Next has to wait
	timedOut := timeout <= 0
	for {
		if len(w.dequeued) > 0 {
			c := w.dequeued[0]
			w.dequeued[0] = Commit{}
			w.dequeued = w.dequeued[1:]
			return w.resolve(c)
		}
		todo, err := w.nextStep(timedOut, minProgress)
		switch {
		case err != nil:
			return Commit{}, err
		case todo.returnDequeued:
			continue
		case todo.readEntry:
			if c, err := w.read(ctx, todo.index); err != nil || len(c.Changes) > 0 {
				return c, err
			}
			continue
		case todo.notifyProgress:
			return Commit{Index: todo.index}, nil
		}
		if idle == nil && !timedOut {
			w.startIdleTimer(timeout)
			defer w.idleTimer.Stop()
			idle = w.idleTimer.C
		}
		select {
		case <-w.woken:
		case <-todo.minProgressReached:
		case <-idle:
			timedOut = true
		case <-ctx.Done():
			return Commit{}, context.Cause(ctx)
		case <-w.feed.ctx.Done():
			return Commit{}, context.Cause(w.feed.ctx)
		}
	}
}

// startIdleTimer starts the timer after which Next returns a progress notification.
func (w *Watcher) startIdleTimer(timeout time.Duration) {
	if w.idleTimer == nil {
		w.idleTimer = time.NewTimer(timeout)
	} else {
		w.idleTimer.Reset(timeout)
	}
}

// step is the next action of Next. If no flag is set, Next waits.
type step struct {
	returnDequeued bool // return the first commit in Watcher.dequeued
	readEntry      bool // read the log entry at index
	notifyProgress bool // return a progress notification for index

	index              uint64          // unless readEntry is set, the watcher has all changes up to this log index
	minProgressReached <-chan struct{} // closed when the scanner has delivered minProgress; may be nil
}

// nextStep returns what Next must do next. It first moves queued commits to w.dequeued, as long as
// they are still in the scanner's cache. It attaches the watcher to a scanner if necessary.
//
// timedOut means that Next's timeout has expired. If there are no changes, the step is then a
// progress notification, provided that the watcher has read the log up to the index minProgress.
func (w *Watcher) nextStep(timedOut bool, minProgress uint64) (step, error) {
	f := w.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case w.closed:
		return step{}, ErrClosed
	case f.ctx.Err() != nil:
		return step{}, context.Cause(f.ctx)
	}
	w.dequeueCached()
	switch {
	case len(w.dequeued) > 0:
		return step{returnDequeued: true}, nil
	case len(w.queue) > 0: // the commit is not cached
		return step{readEntry: true, index: w.popQueue()}, nil
	case w.err != nil:
		err := w.err
		w.err = nil
		return step{}, err
	}
	// A detached watcher stays detached until it has caught up with the applied index.
	w.detached = w.detached && w.nextIndex <= f.source.Applied()
	if w.detached {
		index := w.nextIndex
		w.nextIndex++
		return step{readEntry: true, index: index}, nil
	}
	if w.scanner == nil { // new, rewound, or detached and now caught up
		f.attach(w)
	}
	// The queue is empty, so the entries that the scanner has delivered hold nothing more for this
	// watcher. The scanner can be behind the watcher, whose position must not decrease.
	w.nextIndex = max(w.scanner.delivered+1, w.nextIndex)
	todo := step{index: w.nextIndex - 1, minProgressReached: w.scanner.whenDelivered(minProgress)}
	todo.notifyProgress = timedOut && todo.index >= minProgress
	return todo, nil
}

// dequeueCached moves commits from the head of the queue to w.dequeued. It stops at a commit that
// is not in the scanner's cache, or after maxDequeueBytes. The caller holds feed.mu.
func (w *Watcher) dequeueCached() {
	for size := 0; len(w.queue) > 0 && w.scanner != nil && size < maxDequeueBytes; {
		c := w.scanner.cache.get(w.queue[0])
		if c == nil {
			return
		}
		size += c.Size()
		w.dequeued = append(w.dequeued, c.Part(w.ranges))
		w.popQueue()
	}
}

// popQueue removes and returns the first log index in the queue, and moves the watcher past it. The
// caller holds feed.mu.
func (w *Watcher) popQueue() uint64 {
	index := w.queue[0]
	w.queue = w.queue[1:]
	w.nextIndex = index + 1
	return index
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
	return w.resolve(c.Part(w.ranges))
}

// resolve returns a commit with all its values. That can take long, so the caller must not hold
// feed.mu. After an error, the watcher is rewound so that it reads the entry again.
func (w *Watcher) resolve(c Commit) (Commit, error) {
	resolved, err := c.Resolved()
	if err != nil {
		w.Rewind(c.Index - 1)
	}
	return resolved, err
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
