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
	acquireFailed bool   // the last attempt to take the lock failed
	readConflict  string // the key of the last conflict on a key that was only read
	writeConflict string // the key of the last conflict on a key that was changed
}

// NewRetryLock returns a RetryLock that is not held. All transactions of a database share hotKeys.
func NewRetryLock(q Queue, hotKeys *HotKeys) RetryLock { return RetryLock{queue: q, hotKeys: hotKeys} }

// IsHeld reports whether the lock was taken and not released. It may have expired at the leader.
func (l *RetryLock) IsHeld() bool { return l.id != 0 }

// Failed reports whether the last attempt to take the lock has failed.
func (l *RetryLock) Failed() bool { return l.acquireFailed }

// Acquire blocks until it holds the lock for the key of the conflict in reason, the error of a
// failed attempt. If a lock is already held and has not expired, Acquire keeps that lock. It
// returns false if reason is not a conflict on a key, or if the lock cannot be acquired.
func (l *RetryLock) Acquire(ctx context.Context, reason error) bool {
	if l.IsHeld() && time.Now().Before(l.expires) {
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
	if l.IsHeld() {
		ctx, cancel := context.WithTimeout(context.Background(), keyqueue.Limit)
		defer cancel()
		l.queue.UnlockKey(ctx, l.id)
		l.id = 0
	}
}

// SkipOnce reports whether tx, whose commit has failed with reason, should retry without the lock.
// Transactions that only read a key do not conflict with each other, so they queue for it only
// after their second conflict. So do those whose retry will probably only read it.
//
// Conflicts on two such keys suggest that the transactions write what the others read. Then they do
// conflict with each other, so SkipOnce briefly makes all readers of both keys queue.
func (l *RetryLock) SkipOnce(tx *Transaction, reason error) bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	var conflict *session.Conflict
	if !errors.As(reason, &conflict) {
		return false
	}
	changed := tx.changes(conflict.Key)
	if changed {
		l.writeConflict = conflict.Key
	}
	if errors.Is(conflict.Reason, errHotKey) || changed && !l.hotKeys.isSettling(conflict.Key) {
		return false
	}
	previous := l.readConflict
	l.readConflict = conflict.Key
	if previous != "" && previous != conflict.Key {
		l.hotKeys.queueReaders(previous, conflict.Key)
	}
	return previous == "" && !l.IsHeld()
}

// changes reports whether t has both read and written key, or a scanned interval that starts at
// key. The caller holds mu.
func (t *Transaction) changes(key string) (changed bool) {
	if t.reads.has(key) {
		_, changed, _ = t.writes.Get([]byte(key))
	}
	for _, span := range t.reads.intervals {
		if span.lo == key {
			t.writes.Each(func(k, _ []byte, _ bool) { changed = changed || span.reaches(string(k)) })
		}
	}
	return changed
}

// CheckHotKeys returns an ErrConflict if tx competes for a hot key (see [HotKeys])
// without holding the lock. The caller must then queue for the lock instead of committing, because
// its commit would make the lock's holder fail. If the last attempt to acquire the lock failed,
// CheckHotKeys returns nil, so that the transaction can commit without it.
func (l *RetryLock) CheckHotKeys(tx *Transaction) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	l.observeRetry(tx)
	if l.IsHeld() || l.acquireFailed || tx.writes.Empty() {
		return nil
	}
	return l.hotKeys.check(tx)
}

// observeRetry records whether a retry still changes the key of its conflict. The caller holds tx.mu.
//
// A change after a wait in the queue proves nothing, because a timestamp can grow old meanwhile. If
// that sent the other transactions into the queue too, the queue would sustain itself.
func (l *RetryLock) observeRetry(tx *Transaction) {
	if keyExists := tx.reads.versions[l.writeConflict] != 0; keyExists {
		if changed := tx.changes(l.writeConflict); !changed || !l.IsHeld() {
			l.hotKeys.setSettling(l.writeConflict, !changed)
		}
	}
}

// HotKeys is the set of keys on which a database's transactions recently had to queue. The zero
// value is empty. It is safe for concurrent use.
type HotKeys struct {
	mu      sync.Mutex
	hot     expiringKeys
	readers expiringKeys // while one of these is hot, transactions that only read it queue too

	// settling holds the keys that a transaction changed, but only read when it retried, such as a
	// timestamp that is renewed when it is old. One write settles all conflicts on such a key.
	settling expiringKeys
}

const (
	// hotKeyTTL is how long a key stays hot after a transaction had to queue on it.
	hotKeyTTL = 5 * time.Second
	// readersTTL is how long the readers of a key queue. Only conflicts renew it. If waiting did, the
	// queue would sustain itself.
	readersTTL = 500 * time.Millisecond
	maxHotKeys = 64
	// settlingTTL can be long, because the first immediate retry that changes the key ends it.
	settlingTTL = 10 * time.Minute
)

// add marks a key as hot.
func (h *HotKeys) add(key string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hot.add(key, hotKeyTTL)
}

func (h *HotKeys) isSettling(key string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.settling.has(key)
}

func (h *HotKeys) setSettling(key string, settling bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.settling, key)
	if settling {
		h.settling.add(key, settlingTTL)
	}
}

func (h *HotKeys) queueReaders(keys ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range keys {
		h.readers.add(key, readersTTL)
	}
}

// check returns an ErrConflict if tx changes a hot key, or has read one whose readers queue. It also
// removes the expired keys that it comes across. The caller holds tx.mu.
func (h *HotKeys) check(tx *Transaction) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key := range h.hot {
		if !h.hot.has(key) {
			delete(h.hot, key)
		} else if tx.changes(key) && !h.settling.has(key) || h.readers.has(key) && tx.reads.has(key) {
			return errs.WithCause(errs.ErrConflict, &session.Conflict{Key: key, Reason: errHotKey})
		}
	}
	return nil
}

var errHotKey = errors.New("the transaction read a hot key, and must queue for it")

// expiringKeys maps at most maxHotKeys keys to their expiry.
type expiringKeys map[string]time.Time

func (e *expiringKeys) has(key string) bool { return time.Now().Before((*e)[key]) }

// add adds or renews a key. If the set is full, it evicts an arbitrary key.
func (e *expiringKeys) add(key string, ttl time.Duration) {
	if *e == nil {
		*e = expiringKeys{}
	}
	for other := range *e {
		if len(*e) >= maxHotKeys {
			delete(*e, other)
		}
	}
	(*e)[key] = time.Now().Add(ttl)
}
