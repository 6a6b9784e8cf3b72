package lease

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// term holds the in-memory lease state of one leader, from its takeover until it loses leadership
// or is fenced off. It is not a Raft term.
type term struct {
	Config
	ctx           context.Context // canceled when the term is over
	cancel        context.CancelCauseFunc
	keeperVersion uint64 // version of the keeper record that this term wrote

	began       time.Time    // has a monotonic reading
	clockOrigin atomic.Int64 // the cluster's time at began, in microseconds since 1970; 0 if not known

	running    sync.WaitGroup        // goroutines that process due leases
	overdueOps *semaphore.Weighted   // operations of Overdue writes in flight
	warned     logutil.RepeatFilter  // on a full disk, each lease fails once a second
	ended      dedup.Table[struct{}] // by lease ID: a late copy of its grant must not revive a lease

	mu      sync.Mutex
	leases  map[uint64]*lease
	expired map[uint64]time.Time // deadlines of the leases whose expiry has begun
	heads   map[string]head      // a recent first key of the queues of locks, by prefix
	queue   queue                // the leases that are not locked
	workers int                  // number of goroutines in running, at most maxWorkers
	wake    chan struct{}        // signals that the head of the queue may have changed
}

// lease is the leader's in-memory state of a lease.
//
// A goroutine locks a lease (see term.lockLease) while it writes to the Raft log for that lease. It
// then has exclusive access to the fields without term.mu. Other goroutines need term.mu, and must
// wait until the lease is unlocked.
type lease struct {
	id    uint64
	kind  Kind
	ttl   time.Duration
	since time.Time     // time from which left is counted
	left  time.Duration // remaining time at since; the record stores at least this much
	// recordHasFullTTL means that the record stores the full TTL as the remaining time, and that no
	// write for the lease can still be applied. A renewal then needs no write.
	recordHasFullTTL bool
	// recordOutdated means that a checkpoint is due at once; see downtime.go. Access always needs mu.
	recordOutdated bool
	// renewed means that the lease was renewed in this term. Other clients may be waiting for such
	// a lease to expire, for example to take a lock, so it does not expire with low priority.
	renewed      bool
	checkpointed bool          // left and since come from a checkpoint of this term
	revoking     bool          // no keys can be attached, but some may remain; written only under mu
	retryAt      time.Time     // earliest retry after a failed write
	locked       chan struct{} // non-nil while the lease is locked; closed on unlock

	queuedDue time.Time // sort key in the queue: the result of due when the lease was placed there
	heapIndex int       // index in the queue
}

// deadline returns when the lease expires, unless it is renewed.
func (l *lease) deadline() time.Time { return l.since.Add(l.left) }

// due returns when the leader must next act on the lease: expire it, or write its remaining time to
// its record (a checkpoint). After a failed write, that is not before retryAt.
func (l *lease) due() time.Time {
	due := l.deadline()
	interval := firstCheckpoint
	if l.checkpointed {
		interval = checkpointInterval(l.ttl)
	}
	if l.recordOutdated {
		interval = 0
	}
	if checkpoint := l.since.Add(interval); checkpoint.Before(due) {
		due = checkpoint
	}
	if due.Before(l.retryAt) {
		return l.retryAt
	}
	return due
}

func (l *lease) status() Lease {
	return Lease{ID: l.id, TTL: l.ttl, Left: max(time.Until(l.deadline()), 0), Kind: l.kind}
}

// recordWith returns a lease's record with a remaining time.
func (t *term) recordWith(l *lease, left time.Duration) []byte {
	r := record{ttl: l.ttl, left: left, kind: l.kind}
	if l.kind == KindShared {
		r.written = t.recordTime()
	}
	return r.encode()
}

const (
	// maxWorkers limits how many leases are expired or checkpointed concurrently. Their writes
	// share log entries.
	maxWorkers = 256
	// retryAfter is the delay before a failed write is retried.
	retryAfter = time.Second
)

// newTerm returns the empty lease state of a leader that has just taken over the leases.
// keeperVersion is the version of its takeover write, and fences all its later writes.
func newTerm(ctx context.Context, c Config, keeperVersion uint64) *term {
	t := &term{Config: c, keeperVersion: keeperVersion, leases: map[uint64]*lease{}, wake: make(chan struct{}, 1)}
	t.began = time.Now()
	t.setClock(c.Latest())
	t.expired = map[uint64]time.Time{}
	t.heads = map[string]head{}
	t.overdueOps = semaphore.NewWeighted(maxOverdueOps)
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	return t
}

// load reads all leases from the state. Each lease gets the remaining time in its record, counted
// from now. A shared lease loses the age of its record, up to maxDowntime.
func (t *term) load(maxDowntime time.Duration) error {
	return t.Read(func(s *storage.Store) error {
		now, clusterTime := time.Now(), t.Now()
		clear(t.leases)
		t.queue = nil

		var clockErr error
		add := func(id uint64, r record) bool {
			l := &lease{id: id, kind: r.kind, ttl: r.ttl, since: now, left: r.left, recordHasFullTTL: r.left == r.ttl}
			l.revoking = r.left == 0 // revokeInBatches stores a record without remaining time
			l.countDowntime(r.age(clusterTime), maxDowntime)
			if r.written != 0 && clusterTime == 0 && maxDowntime > 0 {
				clockErr = errNoClock // the next checkpoint would erase the downtime
			}

			t.leases[id] = l
			t.queue.add(l)
			return true
		}

		err := errors.Join(
			eachRecord(s, keyspace.AllLeases(0), add),
			eachRecord(s, util.BytesPrefix(revokingPrefix), add),
		)
		return errors.Join(err, clockErr)
	})
}

// run expires and checkpoints leases until the term is over.
func (t *term) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-t.wake:
		case <-t.ctx.Done():
			return
		}
		timer.Reset(t.dispatch())
	}
}

// dispatch starts a goroutine for each lease that is due for expiry or a checkpoint, up to
// maxWorkers at a time. It returns how long to wait before the next call.
func (t *term) dispatch() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.workers < maxWorkers {
		l := t.queue.first()
		if l == nil {
			break
		}
		if wait := time.Until(l.queuedDue); wait > 0 {
			return wait
		}

		if !time.Now().Before(l.deadline()) {
			t.expired[l.id] = l.deadline()
		}
		outdated := l.recordOutdated
		l.recordOutdated = false // a jump of the clock during the write sets it again
		t.lockLease(l)
		t.workers++
		t.running.Go(func() { t.expireOrCheckpoint(l, outdated) })
	}
	return time.Hour // or until wake is signaled
}

// expireOrCheckpoint revokes a lease whose deadline has passed. Otherwise it writes the remaining
// time to the lease's record (a checkpoint). The caller has locked the lease, and
// expireOrCheckpoint unlocks it. outdated is the lease's recordOutdated, which the caller has cleared.
func (t *term) expireOrCheckpoint(l *lease, outdated bool) {
	var err error
	if now := time.Now(); !now.Before(l.deadline()) {
		priority := Background
		if l.renewed { // it may hold a lock that other clients wait for
			priority = Normal
		}
		err = t.revoke(t.ctx, l, priority)
	} else {
		left := l.deadline().Sub(now)
		if err = t.checkpointWhenDue(l, left, outdated); err == nil {
			l.since = now
			l.left = left
			l.checkpointed = true
		}
	}

	if err != nil {
		l.retryAt = time.Now().Add(retryAfter)
	}
	if err != nil && !errors.Is(err, errs.ErrLeaseEnded) && t.ctx.Err() == nil && t.warned.First("retry", time.Minute) {
		t.Logger.Warn("failed to expire or checkpoint a lease; retrying", "lease", l.id, "err", err)
	}

	t.mu.Lock()
	l.recordOutdated = l.recordOutdated || outdated && err != nil
	t.workers--
	t.mu.Unlock()
	t.unlockLease(l)
	t.wakeDispatcher()
}

// checkpointWhenDue writes a checkpoint in the background, unless it is urgent or overdue. It holds a
// worker and the lease's lock, so it would otherwise delay expiry without bound.
func (t *term) checkpointWhenDue(l *lease, left time.Duration, urgent bool) error {
	if urgent {
		return t.checkpoint(t.ctx, l, left, Normal)
	}

	inTime, err := untilOverdue(t.ctx, l.queuedDue, func(ctx context.Context) error {
		return t.checkpoint(ctx, l, left, Background)
	})
	if inTime {
		return err
	}
	return t.checkpoint(t.ctx, l, left, Normal)
}

// overdue implements [Keeper.Overdue].
func (t *term) overdue() (longest time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if l := t.queue.first(); l != nil { // it may be waiting for a worker
		longest = now.Sub(l.deadline())
	}

	for _, deadline := range t.expired {
		longest = max(longest, now.Sub(deadline))
	}
	return max(longest, 0)
}

// wakeDispatcher makes term.run look again for leases that are due.
func (t *term) wakeDispatcher() {
	syncutil.Signal(t.wake)
}

// lockLease gives the caller exclusive use of a lease, and removes it from the queue. Other users
// of the lease wait until unlockLease. It clears recordHasFullTTL, because the caller is about to
// write. The caller holds mu, and the lease must be unlocked.
func (t *term) lockLease(l *lease) {
	l.locked = make(chan struct{})
	l.recordHasFullTTL = false
	t.queue.remove(l)
}

// unlockLease unlocks a lease, and returns it to the queue.
func (t *term) unlockLease(l *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(l.locked)
	l.locked = nil
	if time.Now().Before(l.deadline()) { // renewed after a failed expiry
		delete(t.expired, l.id)
	}
	if t.leases[l.id] == l { // otherwise the lease was deleted
		t.queue.add(l)
		t.wakeDispatcher()
	}
}

// removeLease removes a deleted lease from memory. The caller has locked the lease.
func (t *term) removeLease(l *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.leases, l.id)
	delete(t.expired, l.id)
}

// markRevoking marks a lease as being revoked, so that requests no longer find it. It also makes
// the lease expire now at the latest, so that an interrupted revocation resumes at once. The caller
// has locked the lease.
func (t *term) markRevoking(l *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l.revoking = true
	l.left = min(l.left, time.Since(l.since))
}

// awaitLease waits until the lease with this ID is unlocked, and returns it with mu held. On error,
// mu is not held. The error is ErrLeaseEnded if the lease does not exist or is being revoked.
func (t *term) awaitLease(ctx context.Context, id uint64) (*lease, error) {
	for {
		t.mu.Lock()
		l := t.leases[id]
		if l != nil && l.locked == nil && !l.revoking {
			return l, nil
		}
		if l == nil || l.revoking {
			t.mu.Unlock()
			if err := t.confirmKeeper(ctx); err != nil {
				return nil, err // a newer leader may have the lease
			}
			return nil, errs.ErrLeaseEnded
		}

		unlocked := l.locked
		t.mu.Unlock()
		select {
		case <-unlocked:
		case <-ctx.Done():
			return nil, errs.ContextError(ctx)
		}
	}
}

// confirmKeeper returns nil if, at the time of the call, this node was still the Raft leader, and
// no other leader had taken over the leases.
func (t *term) confirmKeeper(ctx context.Context) error {
	if err := t.ConfirmLeadership(ctx); err != nil {
		return err
	}
	return t.checkNotFenced()
}

// checkNotFenced returns ErrNotKeeper if another leader has taken over the leases, and then stops this
// node's work on them. A takeover overwrites keeperKey, whose version is the fencing token. The check
// reads only the local replica, so it can miss a recent takeover; confirmKeeper cannot.
func (t *term) checkNotFenced() error {
	version, err := versionOf(t.Config, keeperKey)
	if err == nil && version != t.keeperVersion {
		t.cancel(ErrNotKeeper)
		return ErrNotKeeper
	}
	return err
}

// fencingCondition returns the condition that every write of this term carries. It fails once
// another takeover of the leases has overwritten the keeper record.
func (t *term) fencingCondition() command.Condition {
	return command.Condition{Kind: command.CondVersion, Key: keeperKey, Version: t.keeperVersion}
}
