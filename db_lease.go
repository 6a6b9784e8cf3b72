package skiff

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// leaseCloseGrace is how long [Lease.Close] keeps trying after its context is done.
const leaseCloseGrace = 2 * time.Second

// minTTL is the minimum TTL of a lease. An election can take this long, and leases cannot be
// renewed during an election.
const minTTL = time.Second

// Lease ties the lifetime of keys to a process, like an etcd lease with keep-alive. The process
// renews the lease in the background. If the process exits or cannot reach the cluster, the lease
// expires after its TTL, and the cluster deletes the keys that were written through [Lease.DB].
// These deletions behave like [DB.Delete]. A key that was later overwritten without the lease is
// not deleted.
//
// A lease never expires early, even if wall clocks are changed. It can expire late: a new leader
// does not know the exact remaining time, and adds up to a minute or a tenth of the TTL, whichever
// is more.
//
// A Lease is safe for concurrent use. The caller must close it.
type Lease struct {
	db          *DB
	id          uint64
	ttl         time.Duration
	ctx         context.Context
	cancel      context.CancelCauseFunc // cancels ctx
	expiry      *time.Timer             // cancels ctx shortly before the lease can expire
	stopRenewal context.CancelFunc      // stops the keep-alive goroutine
	renewal     sync.WaitGroup
	revoked     atomic.Bool // a Close has succeeded, so later ones need not reach the cluster
}

// NewLease grants a lease and keeps it alive until [Lease.Close]. ttl is how long the lease
// survives without a renewal, at least one second. A short TTL detects a dead holder quickly, but
// the lease is also lost if there is no leader for that long. ctx applies to this call only.
//
// A cluster holds at most 262,144 leases, plus 65,536 with a TTL of up to a minute. Beyond that,
// the error is [ErrTooManyLeases].
func (db *DB) NewLease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	sent := time.Now()
	granted, err := db.grantLease(ctx, lease.Request{TTL: ttl, Kind: lease.KindExplicit})
	if err != nil {
		return nil, err
	}
	return db.startKeepAlive(granted.Lease.ID, ttl, sent), nil
}

// AppendLeased combines [DB.NewLease] and [DB.Append]: it appends a key that is attached to a new
// lease. This takes one write, or two for a role that is not an admin.
func (db *DB) AppendLeased(
	ctx context.Context, ttl time.Duration, prefix, value []byte,
) (l *Lease, key []byte, err error) {
	l, key, _, err = db.appendLeased(ctx, ttl, prefix, value, false /* wantsPosition */)
	return l, key, err
}

func init() {
	hook.Register(hook.Locks[*DB, *Lease, Condition]{
		AppendLeased: (*DB).appendLeased,
		InKeySpace:   (*DB).inKeySpace,
		IsEmbedded:   (*DB).isEmbedded,
	})
}

func (db *DB) isEmbedded() bool {
	_, embedded := db.backend.(*local)
	return embedded
}

// appendLeased is [DB.AppendLeased]. With wantsPosition, the leader also looks up where the new key
// is among the keys with its prefix, so that package lock need not read its queue.
func (db *DB) appendLeased(
	ctx context.Context, ttl time.Duration, prefix, value []byte, wantsPosition bool,
) (l *Lease, key []byte, position lease.Position, err error) {
	ops := []command.Op{{Kind: command.OpAppend, Key: db.space.Name(prefix), Value: value}}
	sent := time.Now()
	id := lease.NewID(ops[0].Key, value) // chosen here, so that the lease can be revoked without a reply
	req := lease.Request{TTL: ttl, Kind: lease.KindExplicit, ID: id, CheckFirst: wantsPosition}

	// The grant can append the key in the same write, but cannot carry conditions or a commit
	// level.
	if db.whileConditions == nil && db.commitGoal == nil {
		if err := db.limits.Check(command.Write{Ops: ops}); err != nil {
			return nil, nil, position, db.tooLargeError("append", err)
		}
		req.Name = ops[0].Key
		req.Value = value
	}

	granted, err := db.grantLease(ctx, req)
	if err != nil {
		mayHaveAppended := len(req.Name) > 0 && !errors.Is(err, ErrRejected) && !errors.Is(err, ErrUnsupported)
		if mayHaveAppended {
			_ = db.startKeepAlive(id, ttl, sent).Close(ctx) // revokes the lease, which deletes the key
		}
		return nil, nil, position, err
	}

	l = db.startKeepAlive(granted.Lease.ID, ttl, sent)
	if len(granted.Lease.Key) > 0 { // the grant has appended the key
		db.handle.directWrites.Record(false /* isCommit */, ops)
		return l, slices.Clone(db.space.Key(granted.Lease.Key)), db.positionIn(granted), nil
	}

	// The grant has only created the lease, so append in a second write.
	if key, err = l.DB().Append(ctx, prefix, value); err != nil {
		_ = l.Close(ctx)
		if errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrNotEverywhere) { // the key goes with the lease
			err = &Error{Op: "append", Node: db.backend.Node(), Err: errs.Foreign(err)}
		}
		return nil, nil, position, err
	}
	return l, key, position, nil
}

// positionIn returns the position that a grant reports, with keys of db's key space.
func (db *DB) positionIn(grant lease.Reply) lease.Position {
	position := lease.Position{First: grant.First}
	if db.space.Has(grant.Head) && db.space.Has(grant.Ahead) {
		position.Head, position.Ahead = db.space.Key(grant.Head), db.space.Key(grant.Ahead)
	}
	return position
}

// startKeepAlive returns a Lease for a granted ID, and starts renewing it. sent is when the grant
// request was sent. The lease's context is canceled shortly before the TTL has passed since then,
// unless a renewal succeeds.
func (db *DB) startKeepAlive(id uint64, ttl time.Duration, sent time.Time) *Lease {
	l := &Lease{db: db.WithoutTTL(), id: id, ttl: ttl}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	timeLeft := time.Until(l.validUntil(sent))
	l.expiry = time.AfterFunc(timeLeft, func() { l.cancel(ErrLeaseEnded) })
	if timeLeft <= 0 { // the reply was late, and the caller must not see a live context even briefly
		l.cancel(ErrLeaseEnded)
	}

	renewing, stop := context.WithCancel(l.ctx)
	l.stopRenewal = stop
	l.renewal.Go(func() {
		defer context.AfterFunc(db.handle.ctx, stop)() // closing the DB stops the renewal
		l.keepAlive(renewing, sent)
	})
	return l
}

func checkTTL(ttl time.Duration) error {
	if ttl < minTTL || ttl > lease.MaxTTL {
		return &OptionError{"ttl", "must be between one second and 100 years"}
	}
	return nil
}

// grantLease validates the TTL, and asks the leader for a new lease. The request may also append a
// key; see [DB.AppendLeased].
func (db *DB) grantLease(ctx context.Context, req lease.Request) (lease.Reply, error) {
	if err := checkTTL(req.TTL); err != nil {
		return lease.Reply{}, err
	}
	if err := db.checkWritable(); err != nil {
		return lease.Reply{}, err
	}
	// A holder that cannot write must not keep a lock from one that can.
	if err := db.requireLevel(ctx, db.levels.Min().Number); err != nil {
		return lease.Reply{}, db.wrap(ctx, "begin lease", err)
	}

	req.Op = lease.Grant
	reply, err := requestLease.send(ctx, db.backend, req)
	return reply, db.wrap(ctx, "begin lease", err)
}

// validUntil returns how long the holder may rely on the lease after a successful grant or renewal
// whose request was sent at the given time. The leader counts the full TTL, from a later moment.
// The margin of a tenth gives the holder time to stop its work.
func (l *Lease) validUntil(sent time.Time) time.Time { return sent.Add(l.ttl - l.ttl/10) }

// keepAlive renews the lease periodically, and postpones l.expiry after each renewal. It retries a
// failed renewal after a tenth of the interval. It returns when ctx is done, the lease no longer
// exists, the handle is closed or the node has stopped.
func (l *Lease) keepAlive(ctx context.Context, grantSent time.Time) {
	interval := lease.RenewEvery(l.ttl)
	wait := time.Until(grantSent.Add(interval)) // a slow grant has used up a part of the TTL
	for {
		if !syncutil.Sleep(ctx, wait) {
			return
		}

		sent := time.Now()
		_, err := requestLease.send(ctx, l.db.backend, lease.Request{Op: lease.Renew, ID: l.id})
		switch {
		case err == nil:
			l.expiry.Reset(time.Until(l.validUntil(sent)))
			wait = time.Until(sent.Add(interval))
		case errors.Is(err, ErrLeaseEnded):
			l.cancel(ErrLeaseEnded)
			return
		case errors.Is(err, leveldb.ErrClosed), errors.Is(err, ErrNotRunning):
			return // l.expiry will cancel l.ctx
		default:
			wait = interval / 10
		}
	}
}

// DB returns a handle whose writes are attached to the lease. When the lease expires or is revoked,
// the cluster deletes the written keys, except for keys that were since overwritten without the
// lease. Later writes fail with [ErrLeaseEnded]. Each key counts twice towards
// [Limits.MaxBatchSize].
func (l *Lease) DB() *DB { return l.db.Leases().DB(l.id) }

// Context returns a context that is canceled before the lease expires, or when the lease is closed.
// Its cause is [ErrLeaseEnded].
//
// The cancellation comes too late in two cases: if another process revokes the lease with
// [Leases.Revoke], and if this process is paused, for example because its machine is suspended. A
// write that must not happen after the lease is lost therefore needs a fencing condition; see
// [github.com/skiffdb/skiff/lock.Lock.Condition].
func (l *Lease) Context() context.Context { return l.ctx }

// ID returns the lease's ID, which is below 2^53. Any process can use the lease by its ID; see
// [DB.Leases]. Treat the ID as a secret: a client needs no other permission to renew or revoke the
// lease.
func (l *Lease) ID() uint64 { return l.id }

// Close revokes the lease, and waits until its keys have been deleted. After an error, the lease
// expires after its TTL. Close may be called more than once. If the lease has already expired, or
// an earlier revocation has begun, Close returns nil while the leader may still be deleting keys.
//
// If ctx is done, as is common during shutdown, Close still tries for up to two seconds. It never
// takes longer than the TTL. Once it has returned nil, further calls return nil at once.
func (l *Lease) Close(ctx context.Context) error {
	if l.revoked.Load() {
		return nil
	}

	l.stopRenewal()
	l.renewal.Wait()
	l.expiry.Stop()
	l.cancel(ErrLeaseEnded)

	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.ttl)
	defer cancel()
	// The revocation outlives ctx by leaseCloseGrace.
	defer context.AfterFunc(ctx, func() { time.AfterFunc(leaseCloseGrace, cancel) })()

	err := l.db.Leases().Revoke(closing, l.id)
	if err != nil && !errors.Is(err, ErrLeaseEnded) {
		return err
	}

	l.revoked.Store(true)
	return nil
}
