package link

import (
	"cmp"
	"time"
)

const (
	retryInterval = 400 * time.Millisecond // before a retry without a new change; it can take twice as long
	maxHotKeySize = 256                    // bytes of HotKey.Key, to keep the stored status small
)

// waitingUnit is a key or group whose change the peer has not merged, because it kept losing the
// compare-and-swap. The list is not stored: the stored cursor stays before the change instead. The
// write rate bounds its length, since a unit stays only if it is written during each attempt.
type waitingUnit struct {
	from           position // the last position before the change
	change         change
	since, lastTry time.Time
}

// updateWaiting records the result of an exchange from s. Only a retry removes an entry: any other
// exchange may have read the source before the waiting change.
func (s *side) updateWaiting(u unit, c *change, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch w := s.waiting[u]; {
	case err == errHotKey && w == nil:
		s.waiting[u] = &waitingUnit{s.reached, *c, time.Now(), time.Now()}
		s.waiting[u].change.value = nil
	case err == errHotKey && c.isRetry:
		w.lastTry, w.change.offeredTo = time.Now(), c.offeredTo
	case c.isRetry && (err == nil || isRefusal(err)):
		delete(s.waiting, u)
	}
}

// addRetries turns a batch's changes of waiting units into retries, and adds those that are due.
func (s *side) addRetries(changes map[unit]*change) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for u, w := range s.waiting {
		if c := changes[u]; c != nil {
			w.change.version, w.change.time, w.change.deletion = c.version, c.time, cmp.Or(c.deletion, w.change.deletion)
		} else if time.Since(w.lastTry) < retryInterval {
			continue
		}
		w.change.isRetry, w.change.lowPriority = true, false
		changes[u] = new(w.change)
	}
}

// mergedPosition returns the position up to which the peer has merged all changes of s, except
// refused ones. It also returns how many units wait for a retry, and which has waited longest.
func (s *side) mergedPosition() (at position, waiting int, oldest *HotKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at = s.reached
	for u, w := range s.waiting {
		if oldest == nil || w.since.Before(oldest.Since) {
			oldest = &HotKey{[]byte(u.name[:min(len(u.name), maxHotKeySize)]), u.group, w.since}
		}
		if w.from.Version <= at.Version {
			at = w.from
		}
	}
	return at, len(s.waiting), oldest
}
