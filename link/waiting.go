package link

import (
	"cmp"
	"time"
)

const (
	retryInterval = 400 * time.Millisecond // before a retry without a new change; it can take twice as long
	maxHotKeySize = 256                    // bytes of HotKey.Key, to keep the stored status small
)

// waitingKey is a key or group whose change the peer has not merged, because it kept losing the
// compare-and-swap. The list is not stored: the stored cursor stays before the change instead. The
// write rate bounds its length, since a unit stays only if it is written during each attempt.
type waitingKey struct {
	from           position // the last position before the change
	change         keyChange
	since, lastTry time.Time
}

// updateWaiting records the result of an exchange from s. Only a retry removes an entry: any other
// exchange may have read the source before the waiting change.
func (c *linkedCluster) updateWaiting(key keyOrGroup, change *keyChange, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch entry := c.waiting[key]; {
	case err == errHotKey && entry == nil:
		c.waiting[key] = &waitingKey{c.processed, *change, time.Now(), time.Now()}
		c.waiting[key].change.value = nil
	case err == errHotKey && change.isRetry:
		entry.lastTry, entry.change.offeredTo = time.Now(), change.offeredTo
	case change.isRetry && (err == nil || isRefusal(err)):
		delete(c.waiting, key)
	}
}

// addRetries turns a batch's changes of waiting units into retries, and adds those that are due.
func (c *linkedCluster) addRetries(changes map[keyOrGroup]*keyChange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, entry := range c.waiting {
		if change := changes[key]; change != nil {
			entry.change.version, entry.change.time, entry.change.deletion = change.version, change.time, cmp.Or(change.deletion, entry.change.deletion)
		} else if time.Since(entry.lastTry) < retryInterval {
			continue
		}
		entry.change.isRetry, entry.change.lowPriority = true, false
		changes[key] = new(entry.change)
	}
}

// mergedPosition returns the position up to which the peer has merged all changes of s, except
// refused ones. It also returns how many units wait for a retry, and which has waited longest.
func (c *linkedCluster) mergedPosition() (at position, waiting int, oldest *HotKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at = c.processed
	for key, entry := range c.waiting {
		if oldest == nil || entry.since.Before(oldest.Since) {
			oldest = &HotKey{[]byte(key.name[:min(len(key.name), maxHotKeySize)]), key.isGroup, entry.since}
		}
		if entry.from.Version <= at.Version {
			at = entry.from
		}
	}
	return at, len(c.waiting), oldest
}
