package txn

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// fakeQueue grants every lock with the same ID, or fails if that ID is 0.
type fakeQueue struct {
	id    uint64
	ended []uint64
}

func (q *fakeQueue) LockKey(context.Context, []byte) (uint64, error) {
	if q.id == 0 {
		return 0, errors.New("the lock is unavailable")
	}
	return q.id, nil
}

func (q *fakeQueue) UnlockKey(_ context.Context, id uint64) { q.ended = append(q.ended, id) }

// conflictOn returns a conflict on key, as the state machine would report it.
func conflictOn(key string) error {
	return errs.WithCause(errs.ErrConflict, &session.Conflict{Key: key, Reason: errors.New("changed")})
}

// After one transaction had to queue on a key, transactions that change that key must take the
// lock before they commit. Other transactions need not.
func TestHotKeyRequiresRetryLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // goleveldb's buffer pool outlives Close by a second
		const alone, crowded = 2, 3       // lock IDs, see keyqueue.Contended
		s := newSolo(t)
		defer s.store.Close()
		var hotKeys HotKeys

		needed := func(lock RetryLock, read string, ops ...command.Op) bool {
			tr := s.begin(t)
			defer tr.Discard()
			_, _ = tr.get(read)
			require.NoError(t, tr.Write(ops...))
			err := lock.CheckHotKeys(tr.Transaction)
			var at *session.Conflict
			if err != nil && (!errors.Is(err, errs.ErrConflict) || !errors.As(err, &at) || at.Key != string(named(read))) {
				t.Errorf("after reading %q: %v, want success or a conflict on that key", read, err)
			}
			return err != nil
		}
		take := func(id uint64) RetryLock {
			lock := NewRetryLock(&fakeQueue{id: id}, &hotKeys)
			if got := lock.Acquire(t.Context(), conflictOn(string(named("key")))); got != (id != 0) || lock.IsHeld() != got {
				t.Errorf("Acquire returned %v with id %d, want true exactly if the id is not 0", got, id)
			}
			return lock
		}

		none, write := NewRetryLock(&fakeQueue{}, &hotKeys), putOp("key", "")
		take(alone)
		if needed(none, "key", write) {
			t.Error("the lock is required on an uncontended key")
		}

		acquiredLock := take(crowded)
		for _, test := range []struct {
			name string
			lock RetryLock
			read string
			ops  []command.Op
			want bool
		}{
			{"a write after reading the key", none, "key", []command.Op{write}, true},
			{"a write after reading another key", none, "other", []command.Op{write}, false},
			{"a write of another key", none, "key", []command.Op{putOp("other", "")}, false},
			{"no write", none, "key", nil, false},
			{"the lock is held", acquiredLock, "key", []command.Op{write}, false},
			{"the lock was refused", take(0), "key", []command.Op{write}, false},
		} {
			if got := needed(test.lock, test.read, test.ops...); got != test.want {
				t.Errorf("%s: the lock is required: %v, want %v", test.name, got, test.want)
			}
		}

		reader, tr := none, s.begin(t)
		defer tr.Discard()
		for i, key := range []string{"key", "key", "second"} {
			skips := reader.SkipOnce(tr.Transaction, conflictOn(string(named(key))))
			if queues := needed(none, "key", putOp("other", "")); skips != (i == 0) || queues != (key == "second") {
				t.Errorf("a reader's conflict %d, on %s: it skips the queue: %t; all readers queue: %t; want %t and %t",
					i, key, skips, queues, i == 0, key == "second")
			}
		}

		time.Sleep(readersTTL)
		if needed(none, "key", putOp("other", "")) {
			t.Error("readers queue for good")
		}
		time.Sleep(hotKeyTTL + 1)
		if needed(none, "key", write) {
			t.Error("the hot key never expires")
		}
	})
}

// Each lock is released exactly once, and only a conflict on a key takes a lock.
func TestRetryLockIsReleasedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &fakeQueue{id: 2}
		lock := NewRetryLock(q, new(HotKeys))
		if lock.Acquire(t.Context(), errs.ErrConflict) || lock.IsHeld() {
			t.Error("got the lock after a conflict without a key, want it to stay free")
		}
		lock.Acquire(t.Context(), conflictOn("key"))
		q.id = 4
		lock.Acquire(t.Context(), conflictOn("key")) // the first lock is still valid
		time.Sleep(time.Minute)
		lock.Acquire(t.Context(), conflictOn("key"))
		lock.Release()
		lock.Release()
		if got := fmt.Sprint(q.ended); got != "[2 4]" {
			t.Errorf("the released locks are %v, want '[2 4]'", got)
		}
	})
}

// The set of hot keys is bounded.
func TestHotKeysAreBounded(t *testing.T) {
	var c HotKeys
	for i := range 3 * maxHotKeys {
		c.add(fmt.Sprint(i))
	}
	if len(c.hot) != maxHotKeys {
		t.Errorf("%d hot keys are stored, want %d", len(c.hot), maxHotKeys)
	}
}
