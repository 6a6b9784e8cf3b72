package txn

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn/keyqueue"
)

// Queue gives access to the leader's per-key lock queues, see package keyqueue.
type Queue interface {
	// LockKey blocks until the caller holds the advisory lock for a key name. UnlockKey releases the
	// lock.
	LockKey(ctx context.Context, name []byte) (id uint64, err error)
	UnlockKey(ctx context.Context, id uint64)
}

// RetryLock is an advisory per-key lock that a transaction takes after a conflict, so that it can
// retry without competing with other retries. The key is the conflicting key, or the start of the
// conflicting range. It is not safe for concurrent use.
type RetryLock struct {
	queue   Queue
	hotKeys *HotKeys
	id      uint64 // 0 if the lock is not held
	expires time.Time
	refused bool // the last attempt to take the lock failed
}

// NewRetryLock returns a RetryLock that is not held. All transactions of a database share c.
func NewRetryLock(q Queue, c *HotKeys) RetryLock { return RetryLock{queue: q, hotKeys: c} }

// Held reports whether the lock was taken and not released. It may have expired at the leader.
func (t *RetryLock) Held() bool { return t.id != 0 }

// Take acquires the lock for the key of the conflict in reason. If a lock is already held and has
// not expired, Take keeps that lock. It returns false if reason is not a conflict on a key, or if
// the lock cannot be acquired.
func (t *RetryLock) Take(ctx context.Context, reason error) bool {
	if t.Held() && time.Now().Before(t.expires) {
		return true
	}
	t.End()
	var at *session.Conflict
	if !errors.As(reason, &at) {
		return false
	}
	id, err := t.queue.LockKey(ctx, []byte(at.Key))
	if t.refused = err != nil; t.refused {
		return false
	}
	t.id, t.expires = id, time.Now().Add(keyqueue.Limit)
	if keyqueue.Contended(id) {
		t.hotKeys.add(at.Key)
	}
	return true
}

// End releases the lock if it is held.
func (t *RetryLock) End() {
	if t.Held() {
		ctx, cancel := context.WithTimeout(context.Background(), keyqueue.Limit)
		defer cancel()
		t.queue.UnlockKey(ctx, t.id)
		t.id = 0
	}
}

// Needed returns an ErrConflict if tx has writes and has read a hot key without holding the lock.
// The caller then queues for the lock instead of committing, which would make another transaction
// fail. Needed returns nil if the last attempt to take the lock failed.
func (t *RetryLock) Needed(tx *Transaction) error {
	if t.Held() || t.refused {
		return nil
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.writes.Empty() {
		return nil
	}
	return t.hotKeys.conflict(&tx.reads)
}

// HotKeys is the set of keys on which a database's transactions recently had to queue. The zero
// value is empty. It is safe for concurrent use.
type HotKeys struct {
	mu    sync.Mutex
	until map[string]time.Time
}

const (
	// hotKeyTTL is how long a key stays hot after a transaction had to queue on it.
	hotKeyTTL  = 5 * time.Second
	maxHotKeys = 64
)

// add marks a key as hot. If the set is full, it evicts an arbitrary key.
func (c *HotKeys) add(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.until == nil {
		c.until = map[string]time.Time{}
	}
	for other := range c.until {
		if len(c.until) >= maxHotKeys {
			delete(c.until, other)
		}
	}
	c.until[key] = time.Now().Add(hotKeyTTL)
}

// conflict returns an ErrConflict if the read set contains a hot key or an interval that starts at
// a hot key. Otherwise it returns nil.
func (c *HotKeys) conflict(reads *readSet) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, until := range c.until {
		if time.Now().After(until) {
			delete(c.until, key)
		} else if reads.beginsAt(key) {
			return errs.WithCause(errs.ErrConflict, &session.Conflict{Key: key, Reason: errHotKey})
		}
	}
	return nil
}

var errHotKey = errors.New("the transaction read a hot key, and must queue for it")
