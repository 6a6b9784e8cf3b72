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
// write rate bounds its length, since a key stays only if it is written during each attempt.
type waitingKey struct {
	positionBefore position // the last position before the change
	change         keyChange
	since, lastTry time.Time
}

// updateWaiting lists a key for a retry if merging it failed with errHotKey. Only a finished retry
// unlists it: any other merge of the key may have read the source before the waiting change.
func (c *linkedCluster) updateWaiting(key keyOrGroup, change *keyChange, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch entry := c.waiting[key]; {
	case err == errHotKey && entry == nil:
		c.waiting[key] = &waitingKey{
			positionBefore: c.processed,
			change:         *change,
			since:          time.Now(),
			lastTry:        time.Now(),
		}
		c.waiting[key].change.value = nil // a retry reads the value again
	case err == errHotKey && change.isRetry:
		entry.lastTry = time.Now()
		entry.change.offeredTo = change.offeredTo
	case change.isRetry && (err == nil || isRefusal(err)):
		delete(c.waiting, key)
	}
}

// addRetries adds each unmerged hot key to changes, after retryInterval or if it has changed again.
func (c *linkedCluster) addRetries(changes map[keyOrGroup]*keyChange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, entry := range c.waiting {
		if change := changes[key]; change != nil {
			entry.change.version, entry.change.time = change.version, change.time
			entry.change.deletion = cmp.Or(change.deletion, entry.change.deletion)
		} else if time.Since(entry.lastTry) < retryInterval {
			continue
		}

		entry.change.isRetry = true
		entry.change.lowPriority = false
		changes[key] = new(entry.change) // a copy
	}
}

// mergedPosition returns the position up to which the peer has merged all changes of c, except
// refused ones. It also returns how many keys wait for a retry, and which has waited longest.
func (c *linkedCluster) mergedPosition() (merged position, waiting int, oldest *HotKey) {
	c.mu.Lock()
	defer c.mu.Unlock()

	merged = c.processed
	for key, entry := range c.waiting {
		if oldest == nil || entry.since.Before(oldest.Since) {
			oldest = &HotKey{
				Key:   []byte(key.name[:min(len(key.name), maxHotKeySize)]),
				Group: key.isGroup,
				Since: entry.since,
			}
		}
		if entry.positionBefore.Version <= merged.Version {
			merged = entry.positionBefore
		}
	}
	return merged, len(c.waiting), oldest
}
