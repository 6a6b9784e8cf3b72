package logutil

import (
	"sync"
	"time"
)

// maxRemembered limits the number of keys in a RepeatFilter.
const maxRemembered = 1000

// RepeatFilter rate-limits repeated log messages by key. It is safe for concurrent use. The zero
// value is ready to use.
type RepeatFilter struct {
	mu              sync.Mutex
	suppressedUntil map[string]time.Time // time until which each key is suppressed
}

// First reports whether the message with this key should be logged. If so, it suppresses that key
// for interval. While the filter is full, First returns false for all new keys.
func (f *RepeatFilter) First(key string, interval time.Duration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	now := time.Now()
	if now.Before(f.suppressedUntil[key]) {
		return false
	}

	if len(f.suppressedUntil) >= maxRemembered {
		for k, until := range f.suppressedUntil {
			if !now.Before(until) {
				delete(f.suppressedUntil, k)
			}
		}
		if len(f.suppressedUntil) >= maxRemembered {
			return false
		}
	}

	if f.suppressedUntil == nil {
		f.suppressedUntil = map[string]time.Time{}
	}
	f.suppressedUntil[key] = now.Add(interval)
	return true
}
