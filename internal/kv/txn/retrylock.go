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
	// LockKey blocks until the caller holds the advisory lock for an internal key. UnlockKey
	// releases the lock.
	LockKey(ctx context.Context, name []byte) (id uint64, err error)
	UnlockKey(ctx context.Context, id uint64)
}

// RetryLock is an advisory per-key lock that a transaction takes after a conflict, so that it can
// retry without competing with other retries. The key is the conflicting key, or the start of the
// conflicting range. It is not safe for concurrent use.
type RetryLock struct {
	queue         Queue
	hotKeys       *HotKeys
	id            uint64 // 0 if the lock is not held
	expires       time.Time
	acquireFailed bool // the last attempt to take the lock failed
	skipped       bool // SkipOnce has returned true
}

// NewRetryLock returns a RetryLock that is not held. All transactions of a database share hotKeys.
func NewRetryLock(q Queue, hotKeys *HotKeys) RetryLock { return RetryLock{queue: q, hotKeys: hotKeys} }

// Held reports whether the lock was taken and not released. It may have expired at the leader.
func (l *RetryLock) Held() bool { return l.id != 0 }

// Failed reports whether the last attempt to take the lock has failed.
func (l *RetryLock) Failed() bool { return l.acquireFailed }

// Acquire blocks until it holds the lock for the key of the conflict in reason, the error of a
// failed attempt. If a lock is already held and has not expired, Acquire keeps that lock. It
// returns false if reason is not a conflict on a key, or if the lock cannot be acquired.
func (l *RetryLock) Acquire(ctx context.Context, reason error) bool {
	if l.Held() && time.Now().Before(l.expires) {
		return true
	}
	l.Release() // drop an expired lock
	var conflict *session.Conflict
	if !errors.As(reason, &conflict) {
		return false
	}
	id, err := l.queue.LockKey(ctx, []byte(conflict.Key))
	l.acquireFailed = err != nil
	if l.acquireFailed {
		return false
	}
	l.id = id
	l.expires = time.Now().Add(keyqueue.Limit)
	if keyqueue.Contended(id) { // another transaction was ahead in the queue
		l.hotKeys.add(conflict.Key)
	}
	return true
}

// Release releases the lock if it is held.
func (l *RetryLock) Release() {
	if l.Held() {
		ctx, cancel := context.WithTimeout(context.Background(), keyqueue.Limit)
		defer cancel()
		l.queue.UnlockKey(ctx, l.id)
		l.id = 0
	}
}

// SkipOnce reports whether tx, whose commit has failed with reason, should retry without the lock.
// Transactions that only read a key do not conflict with each other, so they queue for it only
// after their second conflict.
func (l *RetryLock) SkipOnce(tx *Transaction, reason error) bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	var conflict *session.Conflict
	if l.Held() || l.skipped || !errors.As(reason, &conflict) || tx.changes(conflict.Key) {
		return false
	}
	l.skipped = true
	return true
}

// changes reports whether t has both read and written key, or a scanned interval that starts at
// key. The caller holds mu.
func (t *Transaction) changes(key string) (changed bool) {
	if _, read := t.reads.versions[key]; read {
		_, changed, _ = t.writes.Get([]byte(key))
	}
	for _, span := range t.reads.intervals {
		if span.lo == key {
			t.writes.Each(func(k, _ []byte, _ bool) { changed = changed || span.reaches(string(k)) })
		}
	}
	return changed
}

// CheckHotKeys returns an ErrConflict if tx has read and written a hot key (see [HotKeys])
// without holding the lock. The caller must then queue for the lock instead of committing, because
// its commit would make the lock's holder fail. If the last attempt to acquire the lock failed,
// CheckHotKeys returns nil, so that the transaction can commit without it.
func (l *RetryLock) CheckHotKeys(tx *Transaction) error {
	if l.Held() || l.acquireFailed {
		return nil
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return l.hotKeys.check(tx)
}

// HotKeys is the set of keys on which a database's transactions recently had to queue. The zero
// value is empty. It is safe for concurrent use.
type HotKeys struct {
	mu       sync.Mutex
	expiries map[string]time.Time
}

const (
	// hotKeyTTL is how long a key stays hot after a transaction had to queue on it.
	hotKeyTTL  = 5 * time.Second
	maxHotKeys = 64
)

// add marks a key as hot. If the set is full, it evicts an arbitrary key.
func (h *HotKeys) add(key string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.expiries == nil {
		h.expiries = map[string]time.Time{}
	}
	for other := range h.expiries {
		if len(h.expiries) >= maxHotKeys {
			delete(h.expiries, other)
		}
	}
	h.expiries[key] = time.Now().Add(hotKeyTTL)
}

// check returns an ErrConflict if tx changes a hot key. It also removes the expired keys that it
// comes across. The caller holds tx.mu.
func (h *HotKeys) check(tx *Transaction) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, until := range h.expiries {
		if time.Now().After(until) {
			delete(h.expiries, key)
		} else if tx.changes(key) {
			return errs.WithCause(errs.ErrConflict, &session.Conflict{Key: key, Reason: errHotKey})
		}
	}
	return nil
}

var errHotKey = errors.New("the transaction changes a hot key, and must queue for it")
