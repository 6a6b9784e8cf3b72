// Package lock provides distributed locks, semaphores and leader election, with fencing tokens. All
// three are fair: processes acquire the lock in the order in which they asked for it.
//
//	jobLock, err := lock.Take(ctx, db, "nightly-job", lock.Options{Value: []byte(host)})
//	if err != nil {
//		return err
//	}
//	defer jobLock.Close(ctx)
//	err = runJob(jobLock.Context())
//
// The lock's context is independent of ctx, so a job that should stop at a shutdown must watch
// both. [skiff.Node.Run] shows such a worker.
//
// For a periodic job, use [Every].
//
// # Paused processes
//
// A process can be paused for longer than its lock's TTL, for example because its machine is
// suspended. It then continues as if it held the lock, although another process holds it. No
// distributed lock can prevent that, so the protected system must reject late requests:
//   - For data in the cluster, write with [Lock.Condition].
//   - For any other system, send the fencing token, [Lock.Token]. That system must reject a token
//     that is lower than the highest it has seen.
//
// A process that is never paused needs neither. [Lock.Context] is cancelled before another process
// can acquire the lock, unless the lock's lease is revoked externally, for example by `skiff lease
// revoke`.
//
// Locks are stored in the extension "user/lock", see [skiff.DB.Extension]. A client therefore needs
// write permission for the user keys that begin with the lock's name.
package lock

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// ErrTaken means that other processes hold the lock.
var ErrTaken = errors.New("lock: others have it")

// Options configures [Take] and [Try]. The zero value is an exclusive lock.
type Options struct {
	// TTL is how long the lock stays held after the process has died or lost contact with the
	// cluster. The default is 15 s, and the minimum is 1 s. With a short TTL, the lock can expire
	// during a Raft leader election.
	TTL time.Duration
	// Places is the number of semaphore permits: how many processes can hold the lock at the same
	// time. The default is 1. All callers should use the same number. If they differ, each holder's
	// limit is respected.
	Places int
	// Value describes the holder to other processes, for example by its address. See [Holders].
	Value []byte
}

var hooks = hook.Get[hook.Locks[*skiff.DB, *skiff.Lease, skiff.Condition]]()

// Lock is a held lock, or one permit of a semaphore, see [Options.Places]. It is safe for
// concurrent use. The caller must close it.
type Lock struct {
	lease *skiff.Lease
	queue *skiff.DB // not bound to the lease
	key   []byte    // this caller's entry in the queue
	token uint64    // fencing token: the version of key

	// While the caller waits:
	head []byte // no entry precedes this key; before it, the queue has only tombstones
	seen uint64 // the caller knows the queue as of this version or a later one; 0 if it cannot tell
}

// Take blocks until it acquires the lock. Callers acquire it in the order of their calls. Take
// returns ctx's error if ctx is done, or an error from [skiff.DB.NewLease], [skiff.DB.Append] or
// [skiff.DB.Watch].
//
// A process that has crashed while it waited keeps its place for its TTL; see [RemoveWaiters].
//
// If ctx expires, the error does not say whether the lock was held or the cluster had no quorum.
// [Try] distinguishes the two.
//
// A lock has its own lease, and can outlive the TTL or lease of db.
//
// Take may be called concurrently. Each waiting call uses a watch. One connection of [skiff.Dial]
// has 256 watches, including the program's own. Further calls keep their place in the queue, and
// poll every second or two.
func Take(ctx context.Context, db *skiff.DB, name string, o Options) (*Lock, error) {
	return acquire(ctx, db, name, o, true /* wait */)
}

// Try acquires the lock if it is free. It returns [ErrTaken] if other processes hold the lock or
// are ahead in its queue. Try does not wait for them, but it does wait for a Raft leader until ctx
// is done. Its other errors are the same as for [Take].
func Try(ctx context.Context, db *skiff.DB, name string, o Options) (*Lock, error) {
	return acquire(ctx, db, name, o, false /* wait */)
}

// acquire implements Take and Try. It starts over if the lease expires before the lock is acquired.
func acquire(ctx context.Context, db *skiff.DB, name string, o Options, wait bool) (*Lock, error) {
	if o.TTL == 0 {
		o.TTL = 15 * time.Second
	}
	if o.Places == 0 {
		o.Places = 1
	}
	o.Places = min(o.Places, math.MaxInt32) // decodeEntry refuses more

	if name == "" || o.Places < 0 {
		return nil, errors.New("lock: the name must not be empty, and the number of places must not be negative")
	}

	for {
		l, err := acquireOnce(ctx, db, name, o, wait)
		if !errors.Is(err, skiff.ErrLeaseEnded) || ctx.Err() != nil {
			return l, err
		}
		// The lease expired while the cluster was unreachable, which removed the queue entry. Queue
		// again.
	}
}

// acquireOnce appends an entry with a new lease to the lock's queue, and waits until that entry is
// a holder. If wait is false, it returns ErrTaken instead of waiting.
func acquireOnce(ctx context.Context, db *skiff.DB, name string, o Options, wait bool) (_ *Lock, err error) {
	l := &Lock{queue: queueOf(db)}
	if !wait {
		// A Try that cannot succeed must not enter the queue, or its entry would make the next Try
		// fail too.
		holders, err := readHolders(ctx, l.queue, prefixOf(name))
		if err != nil {
			return nil, err
		}
		if permits := o.Places; len(holders) >= permits {
			return nil, ErrTaken
		}
	}

	entry := entry{permits: o.Places, value: o.Value}
	lease, key, position, err := hooks.AppendLeased(
		queueOf(db), ctx, o.TTL, prefixOf(name), entry.encode(), true, /* wantsPosition */
	)
	if err != nil {
		return nil, err
	}

	defer func() {
		if lease.Context().Err() != nil && ctx.Err() == nil {
			err = skiff.ErrLeaseEnded // any other error is only a consequence of the expiry
		}
		if err == nil {
			return
		}
		closeErr := lease.Close(ctx) // so that later callers need not wait for it to expire
		if closeErr != nil && !wait && errors.Is(err, skiff.ErrLeaseEnded) {
			err = closeErr // another attempt would mistake the remaining entry for a holder
		}
	}()

	l.lease = lease
	l.key = key
	l.token = command.VersionOf(key)
	if position.First && lease.Context().Err() == nil { // later keys sort after this one, so it stays first
		return l, nil
	}

	// Stop waiting if the lease expires, because that deletes the entry.
	waitCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(lease.Context(), func() { cancel(context.Cause(lease.Context())) })()
	if err := l.awaitTurn(waitCtx, prefixOf(name), o.Places, position, wait); err != nil {
		return nil, err
	}
	return l, nil
}

// Context returns a context that is cancelled when the lock is closed, and before another process
// can acquire this lock or permit. See [skiff.Lease.Context].
func (l *Lock) Context() context.Context { return l.lease.Context() }

// Token returns the fencing token. Each later holder of the same lock has a greater token.
func (l *Lock) Token() uint64 { return l.token }

// Condition returns a condition for [skiff.DB.WriteIf] that holds as long as this lock or permit is
// held. Otherwise the write fails with [skiff.ErrConflict].
func (l *Lock) Condition() skiff.Condition {
	// The caller's queue entry exists until its lease ends, and the token is that entry's version.
	// Also would add the While conditions of the handle that took the lock, which may have ended.
	return hooks.InKeySpace(l.queue, skiff.IfVersion(l.key, l.token))
}

// Close releases the lock, even if ctx is already done, see [skiff.Lease.Close]. After an error,
// the lock is released when [Options.TTL] expires. Close may be called more than once.
// Without a quorum, it blocks for up to the TTL, or for two seconds once ctx is done.
func (l *Lock) Close(ctx context.Context) error { return l.lease.Close(ctx) }
