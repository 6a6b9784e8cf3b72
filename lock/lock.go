// Package lock provides distributed locks, semaphores and leader election, with fencing tokens. All
// three are fair: processes acquire the lock in the order in which they asked for it.
//
//	held, err := lock.Take(ctx, db, "nightly-job", lock.Options{Value: []byte(host)})
//	if err != nil {
//		return err
//	}
//	defer held.Close(ctx)
//	err = runJob(held.Context())
//
// # Paused processes
//
// A process can be paused for longer than its lock lasts, for example because its machine is suspended. It does not notice, and
// continues as if it had the lock, although another process has it. No lock over a network can prevent that. So the system that the
// lock protects has to refuse late requests:
//
//   - For data in the cluster, write with [Lock.Condition].
//   - For any other system, send [Lock.Token] along. The system then refuses a token that is lower than the greatest one so far.
//
// A process that is not paused needs neither: [Lock.Context] ends before another process can have the lock, unless the lock's lease is
// ended from outside, for example by `skiff lease revoke`.
//
// Locks are stored in the extension "user/lock", see [skiff.DB.Extension]. So a client needs the right to write the users' keys that
// begin with the lock's name.
package lock

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// ErrTaken means that other processes have the lock.
var ErrTaken = errors.New("lock: others have it")

// Options are the options of [Take] and [Try]. The zero value is a lock for one process.
type Options struct {
	// TTL is how long the lock stays taken after the process has died or cannot reach the cluster any more. Default 15 s, at least
	// 1 s. With a short one, an election of the cluster's leader can cost the lock.
	TTL time.Duration
	// Places is the number of processes that can have the lock at the same time. Default 1. All of them should give the same number.
	// While they do not, nobody shares the lock with more than it has asked for.
	Places int
	// Value describes the holder to other processes, for example by its address. See [Holders].
	Value []byte
}

// Lock is a lock that this process has, or one of its [Options.Places]. It is safe for concurrent use. The caller must close it.
type Lock struct {
	lease *skiff.Lease
	queue *skiff.DB // without the lease
	key   []byte
	token uint64
}

// Take waits until the process has the lock. Processes get it in the order of their calls. The error is that of ctx when it ends, or
// one of [skiff.DB.NewLease], [skiff.DB.Append] and [skiff.DB.Watch].
//
// When ctx ends, the error does not say whether others have the lock, or whether the cluster has no quorum. [Try] does.
//
// Take may be called concurrently. On one connection of [skiff.Dial], 256 calls can wait; further ones fail with [skiff.ErrRejected].
func Take(ctx context.Context, db *skiff.DB, name string, o Options) (*Lock, error) {
	return acquire(ctx, db, name, o, true)
}

// Try takes the lock if it is free. If others have it, or come first in its queue, the error is [ErrTaken]. Try does not wait for them, but
// it waits for a leader until ctx ends, as all methods with a context do. Other errors are those of [Take].
func Try(ctx context.Context, db *skiff.DB, name string, o Options) (*Lock, error) {
	return acquire(ctx, db, name, o, false)
}

func acquire(ctx context.Context, db *skiff.DB, name string, o Options, wait bool) (*Lock, error) {
	if o.TTL == 0 {
		o.TTL = 15 * time.Second
	}
	if o.Places == 0 {
		o.Places = 1
	}
	if name == "" || o.Places < 0 {
		return nil, errors.New("lock: a lock has a name, and at least one place")
	}
	for {
		l, err := take(ctx, db, name, o, wait)
		if !errors.Is(err, skiff.ErrLeaseEnded) || ctx.Err() != nil {
			return l, err
		}
		// The cluster could not be reached for so long that the place in the queue is lost.
	}
}

func take(ctx context.Context, db *skiff.DB, name string, o Options, wait bool) (_ *Lock, err error) {
	// Stale reads may lack the key that is written below.
	l := &Lock{queue: queueOf(db).WithConsistency(skiff.LinearizableReads)}
	if !wait {
		// A try that cannot succeed must not enter the queue: the next one would find it there, and fail, too.
		if now, err := holders(ctx, l.queue, prefixOf(name)); err != nil || len(now) >= o.Places {
			return nil, cmp.Or(err, ErrTaken)
		}
	}
	entry := entry{o.Places, o.Value}
	checked, first := lease.WithFirstCheck(ctx)
	lease, key, err := queueOf(db).AppendLeased(checked, o.TTL, prefixOf(name), entry.encode())
	if err != nil {
		return nil, err
	}
	defer func() {
		if lease.Context().Err() != nil && ctx.Err() == nil {
			err = skiff.ErrLeaseEnded // whatever else that has caused
		}
		if err != nil {
			_ = lease.Close(ctx) // who comes after should not have to wait for its end
		}
	}()
	l.lease, l.key, l.token = lease, key, command.VersionOf(key)
	if *first { // later keys sort after this one, so it stays first
		return l, nil
	}
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(lease.Context(), func() { cancel(context.Cause(lease.Context())) })()
	if err := l.awaitTurn(waiting, prefixOf(name), o.Places, wait); err != nil {
		return nil, err
	}
	return l, nil
}

// Context returns a context that ends before another process can have this place, and when the lock is closed. See [skiff.Lease.Context].
func (l *Lock) Context() context.Context { return l.lease.Context() }

// Token returns the fencing token. Each later holder of the same lock has a greater one.
func (l *Lock) Token() uint64 { return l.token }

// Condition returns the condition that this place in the lock is still taken, for [skiff.DB.WriteIf]. If it is not, the write fails with
// [skiff.ErrConflict].
func (l *Lock) Condition() skiff.Condition {
	return l.queue.Also(nil, skiff.IfVersion(l.key, l.token))
}

// Close releases the lock, also if ctx has ended, see [skiff.Lease.Close]. After an error, it stays taken for [Options.TTL] at most. It may
// be called more than once.
func (l *Lock) Close(ctx context.Context) error { return l.lease.Close(ctx) }
