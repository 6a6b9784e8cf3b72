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
}

// NewRetryLock returns a RetryLock that is not held. All transactions of a database share hotKeys.
func NewRetryLock(q Queue, hotKeys *HotKeys) RetryLock { return RetryLock{queue: q, hotKeys: hotKeys} }

// Held reports whether the lock was taken and not released. It may have expired at the leader.
func (l *RetryLock) Held() bool { return l.id != 0 }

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

// CheckHotKeys returns an ErrConflict if tx has writes and has read a hot key (see [HotKeys])
// without holding the lock. The caller must then queue for the lock instead of committing, because
// its commit would make the lock's holder fail. If the last attempt to acquire the lock failed,
// CheckHotKeys returns nil, so that the transaction can commit without it.
func (l *RetryLock) CheckHotKeys(tx *Transaction) error {
	if l.Held() || l.acquireFailed {
		return nil
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.writes.Empty() {
		return nil
	}
	return l.hotKeys.checkReadSet(&tx.reads)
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

// checkReadSet returns an ErrConflict if the read set contains a hot key or an interval that starts
// at a hot key. It also removes the expired keys that it comes across.
func (h *HotKeys) checkReadSet(reads *readSet) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, until := range h.expiries {
		if time.Now().After(until) {
			delete(h.expiries, key)
		} else if reads.hasKeyOrIntervalStart(key) {
			return errs.WithCause(errs.ErrConflict, &session.Conflict{Key: key, Reason: errHotKey})
		}
	}
	return nil
}

var errHotKey = errors.New("the transaction read a hot key, and must queue for it")
