package replica

import (
	"context"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/txn/keyqueue"
)

// LockKey blocks until the caller holds the advisory retry lock for a key. Transactions that
// conflict on the key use the lock to retry one at a time, see package keyqueue. The leader keeps
// the queues.
func (r *Replica) LockKey(ctx context.Context, key []byte) (id uint64, err error) {
	err = r.AtLeader(ctx, func(ctx context.Context) (err error) {
		ctx, cancel := r.raft.WhileLeading(ctx)
		defer cancel()
		id, err = r.retryLocks.Take(ctx, keyqueue.HashKey(key))
		return err
	}, func(ctx context.Context, leader string) (err error) {
		// lockCalls limits the number of these requests, which can block for long.
		id, err = r.lockCalls.Take(ctx, key, func() (uint64, error) {
			return protocol.DecodeLockID(r.peers.Call(ctx, leader, protocol.MethodLockKey, key))
		})
		return err
	})
	return id, err
}

// UnlockKey releases a retry lock. If the request does not reach the leader, the lock expires after
// keyqueue.Limit.
func (r *Replica) UnlockKey(ctx context.Context, id uint64) {
	_ = r.AtLeader(ctx, func(context.Context) error {
		r.retryLocks.End(id)
		return nil
	}, func(ctx context.Context, leader string) error {
		_, err := r.peers.Call(ctx, leader, protocol.MethodUnlockKey, protocol.EncodeLockID(id))
		return err
	})
}

// serveLockKey serves another node's LockKey. It replies with the lock's ID once the lock is held.
func (r *Replica) serveLockKey(ctx context.Context, key []byte) ([]byte, error) {
	id, err := r.retryLocks.Take(ctx, keyqueue.HashKey(key))
	return protocol.EncodeLockID(id), err
}

func (r *Replica) serveUnlockKey(_ context.Context, payload []byte) ([]byte, error) {
	id, err := protocol.DecodeLockID(payload, nil)
	if err == nil {
		r.retryLocks.End(id)
	}
	return nil, err
}
