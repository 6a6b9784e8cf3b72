package feed

import (
	"errors"
	"math"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// logScanner reads the log from a start index, once for all attached watchers. Its fields are
// guarded by [Feed].mu.
type logScanner struct {
	queue    *catchUpQueue // nil for the live scanner
	at       uint64        // last index delivered; once started, only the scanner's goroutine changes it
	attached watcherIndex
	recent   commitCache
	waiters  map[uint64]chan struct{} // by index, see reached
}

func (p *logScanner) add(w *Watcher) {
	w.scanner = p
	p.attached.add(w)
}

// reached returns a channel that is closed when the scanner has delivered an index, or has stopped.
// It returns nil if the index was already delivered.
func (p *logScanner) reached(index uint64) <-chan struct{} {
	if p.at >= index {
		return nil
	}
	if p.waiters == nil {
		p.waiters = map[uint64]chan struct{}{}
	}
	mark := p.waiters[index]
	if mark == nil {
		mark = make(chan struct{})
		p.waiters[index] = mark
	}
	return mark
}

// start runs a scanner until it has no watchers, or has handed them to the live scanner.
func (f *Feed) start(p *logScanner) {
	f.wg.Go(func() {
		var other fetchBuffer
		for f.keepRunning(p) {
			c, err := f.read(p, &other)
			if errors.Is(err, ErrCompacted) { // for example after a snapshot transfer
				if f.detachIfFew(p) {
					continue
				}
				c, err = other.fetch(f.ctx, f.source, p.at+1, everything)
			}
			f.deliver(p, c, err)
		}
	})
}

// keepRunning reports whether a scanner is still needed, and retires it otherwise. A scanner that
// has caught up becomes the live scanner, or hands its watchers to the existing one.
func (f *Feed) keepRunning(p *logScanner) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case p.queue == nil || len(p.attached.all) == 0:
	case f.live == nil && p.at >= f.source.Applied():
		l := p.queue
		f.live, p.queue = p, nil
		f.next(l)
	case f.live != nil && p.at >= f.live.at:
		for w := range p.attached.all {
			f.live.add(w)
		}
		p.attached = watcherIndex{}
	}
	if len(p.attached.all) > 0 {
		return true
	}
	for _, mark := range p.waiters {
		close(mark)
	}
	if p.queue != nil {
		f.next(p.queue)
	} else {
		f.live = nil
	}
	return false
}

var everything = []util.Range{{}}

// read waits until a scanner's next entry is applied, and returns its changes.
func (f *Feed) read(p *logScanner, other *fetchBuffer) (*Commit, error) {
	index := p.at + 1
	for f.source.Applied() < index {
		select {
		case <-f.source.Advanced(index):
		case <-f.ctx.Done():
			return nil, f.ctx.Err()
		}
	}
	if c, known := other.get(index); known {
		return c, nil
	}
	return f.source.Read(index)
}

// detachIfFew detaches a scanner's watchers if there are only a few, and reports whether it did.
// Detached watchers fetch only their own ranges from another member.
func (f *Feed) detachIfFew(p *logScanner) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(p.attached.all) > maxDetachedReads {
		return false
	}
	for w := range p.attached.all {
		w.detach()
	}
	return true
}

// deliver passes a scanner's next entry, or the error from reading it, to the watchers.
func (f *Feed) deliver(p *logScanner, c *Commit, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		p.fail(err)
		return
	}
	index := p.at + 1
	p.at = index
	if mark := p.waiters[index]; mark != nil {
		close(mark)
		delete(p.waiters, index)
	}
	if c == nil {
		return
	}
	p.recent.add(c)
	for _, ch := range c.Changes {
		p.attached.each(ch.Name, func(w *Watcher) { w.push(index) })
	}
}

// fail passes an error to the watchers that need the next entry. The scanner then skips to the
// first entry that the remaining watchers need.
func (p *logScanner) fail(err error) {
	missing, at := p.at+1, uint64(math.MaxUint64)
	for w := range p.attached.all {
		if w.next > missing {
			at = min(at, w.next-1)
			w.wake() // the skip may pass the index that it waits for
			continue
		}
		if len(w.queue) == 0 {
			w.next = missing
		}
		w.err = err
		w.unsubscribe()
	}
	if len(p.attached.all) > 0 {
		p.at = at
	}
}
