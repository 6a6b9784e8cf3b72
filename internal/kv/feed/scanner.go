package feed

import (
	"errors"
	"math"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// logScanner reads the log from a start index, once for all attached watchers. Its fields are
// guarded by [Feed].mu.
type logScanner struct {
	catchUpQueue *catchUpQueue // nil for the live scanner
	// delivered is the last index that was passed to the watchers. Once the scanner has started,
	// only its own goroutine changes it.
	delivered uint64
	attached  watcherIndex
	cache     commitCache
	waiters   map[uint64]chan struct{} // by index, see whenDelivered
}

// add attaches a watcher, so that the scanner queues the entries that change the watcher's keys.
func (s *logScanner) add(w *Watcher) {
	w.scanner = s
	s.attached.add(w)
}

// whenDelivered returns a channel that is closed when the scanner has delivered a log index, or has
// stopped. It returns nil if the index was already delivered.
func (s *logScanner) whenDelivered(index uint64) <-chan struct{} {
	if s.delivered >= index {
		return nil
	}
	if s.waiters == nil {
		s.waiters = map[uint64]chan struct{}{}
	}
	waiter := s.waiters[index]
	if waiter == nil {
		waiter = make(chan struct{})
		s.waiters[index] = waiter
	}
	return waiter
}

// startScanner starts the goroutine of a scanner. It delivers one log entry after the other, until
// the scanner has no watchers, or has handed them to the live scanner.
func (f *Feed) startScanner(s *logScanner) {
	f.wg.Go(func() {
		var fetched fetchBuffer
		for {
			if retired := f.reassign(s); retired {
				return
			}
			c, err := f.readNext(s, &fetched)
			if errors.Is(err, ErrCompacted) { // for example after a snapshot transfer
				// The entry must come from another member. A few watchers fetch it themselves.
				if f.detachIfFew(s) {
					continue
				}
				c, err = fetched.fetch(f.ctx, f.source, s.delivered+1, allKeys)
			}
			f.deliver(s, c, err)
		}
	})
}

// reassign promotes a log scanner that has caught up, and retires one without watchers.
func (f *Feed) reassign(s *logScanner) (retired bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.promoteIfCaughtUp(s)
	if len(s.attached.all) > 0 {
		return false
	}
	f.retire(s)
	return true
}

// promoteIfCaughtUp makes a catch-up scanner the live scanner, which follows the applied index. If
// there is one already, that gets the watchers. The caller must hold f.mu.
func (f *Feed) promoteIfCaughtUp(s *logScanner) {
	switch {
	case s.catchUpQueue == nil || len(s.attached.all) == 0: // already live, or no watchers to hand over
	case f.live == nil && s.delivered >= f.source.Applied(): // become the live scanner
		queue := s.catchUpQueue
		s.catchUpQueue = nil
		f.live = s
		f.startNextScanner(queue)
	case f.live != nil && s.delivered >= f.live.delivered: // hand the watchers over
		for w := range s.attached.all {
			f.live.add(w)
		}
		s.attached = watcherIndex{}
	}
}

// retire frees the place of a scanner that has no watchers. The caller must hold f.mu.
func (f *Feed) retire(s *logScanner) {
	for _, waiter := range s.waiters {
		close(waiter)
	}
	if s.catchUpQueue != nil {
		f.startNextScanner(s.catchUpQueue)
	} else {
		f.live = nil
	}
}

// allKeys is a list of ranges that covers every key.
var allKeys = []util.Range{{}}

// readNext waits until a scanner's next entry is applied, and returns its changes. It prefers the
// commits that were fetched from another member to the local log.
func (f *Feed) readNext(s *logScanner, fetched *fetchBuffer) (*Commit, error) {
	index := s.delivered + 1
	for f.source.Applied() < index {
		select {
		case <-f.source.Advanced(index):
		case <-f.ctx.Done():
			return nil, f.ctx.Err()
		}
	}
	if c, covered := fetched.get(index); covered {
		return c, nil
	}
	return f.source.Read(index)
}

// detachIfFew detaches a scanner's watchers if there are only a few, and reports whether it did.
// It is called when the local log lacks the scanner's next entry, which must then be fetched from
// another member. The scanner would fetch whole entries. Detached watchers read for themselves, and
// fetch only their own key ranges, which is cheaper as long as they are few.
func (f *Feed) detachIfFew(s *logScanner) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(s.attached.all) > maxDetachedReads {
		return false
	}
	for w := range s.attached.all {
		w.detach()
	}
	return true
}

// deliver passes a scanner's next entry, or the error from reading it, to the watchers.
func (f *Feed) deliver(s *logScanner, c *Commit, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		s.fail(err)
		return
	}
	index := s.delivered + 1
	s.delivered = index
	if waiter := s.waiters[index]; waiter != nil {
		close(waiter)
		delete(s.waiters, index)
	}
	if c == nil {
		return
	}
	s.cache.add(c)
	for _, ch := range c.Changes {
		s.attached.forEachWatcher(ch.Name, func(w *Watcher) { w.enqueue(index) })
	}
}

// fail handles a log entry that the scanner could not read. The watchers that need the entry get
// the error, and leave the scanner. The scanner then skips to the first entry that the remaining
// watchers need.
func (s *logScanner) fail(err error) {
	missing := s.delivered + 1 // index of the entry that could not be read
	skipTo := uint64(math.MaxUint64)
	for w := range s.attached.all {
		if w.nextIndex > missing {
			skipTo = min(skipTo, w.nextIndex-1)
			w.wake() // the skip may pass the index that it waits for
			continue
		}
		if len(w.queue) == 0 { // the watcher has dequeued everything before the missing entry
			w.nextIndex = missing
		}
		w.err = err
		w.unsubscribe()
	}
	if len(s.attached.all) > 0 {
		s.delivered = skipTo
	}
}
