package protocol

import (
	"context"
	"encoding/binary"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Transactions that conflict on the same key, or on the first key of the same range, retry one at a
// time, in a per-key queue at the leader. The transaction at the head of the queue holds an
// advisory lock. A transaction that fails to acquire the lock retries without it, see
// internal/kv/txn/keyqueue.

// LockCalls is a semaphore for a node's or client's MethodLockKey requests, so that they cannot
// block its other requests. Further requests wait in FIFO order.
type LockCalls struct{ slots *syncutil.KeyedSemaphore }

// NewLockCalls returns a semaphore with n slots, and a reserve. The waiters for one hot key can fill
// the n slots, and free only one per commit.
func NewLockCalls(n int) LockCalls {
	const reserve, reservePerKey = 64, 4
	return LockCalls{syncutil.NewKeyedSemaphore(n, reserve, reservePerKey)}
}

// Limits of concurrent MethodLockKey requests, without the reserve.
const (
	MaxLockCalls        = 256              // sent by one node or client
	MaxLockCallsPerConn = MaxLockCalls / 8 // served for one client connection
)

// Take acquires a slot of the semaphore, calls wait, and releases the slot. wait blocks until the
// advisory key lock is granted, and returns the ID of that lock.
func (c LockCalls) Take(ctx context.Context, key []byte, wait func() (id uint64, err error)) (id uint64, err error) {
	if !c.slots.Do(ctx, string(key), func() { id, err = wait() }) {
		return 0, errs.ContextError(ctx)
	}
	return id, err
}

// EncodeLockID encodes the ID that MethodLockKey returns.
func EncodeLockID(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }

// DecodeLockID returns the id in a reply to MethodLockKey, or in a request of MethodUnlockKey. It
// returns err if that is not nil.
func DecodeLockID(reply []byte, err error) (id uint64, _ error) {
	if err == nil && len(reply) != 8 {
		err = ErrMalformed
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(reply), nil
}
