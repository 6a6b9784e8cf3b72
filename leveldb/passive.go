package leveldb

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/lock"
)

// This file has the passive side of ActiveOne's failover: waiting for the database's lock.

const (
	// lockName is the name of the lock. It must be the same in all releases, and docs/leveldb.md
	// documents it.
	lockName = "leveldb"
	// defaultLockTTL is how long the lock outlives a crashed holder. A holder that cannot renew the
	// lock gives it up after 90% of the TTL.
	defaultLockTTL = 15 * time.Second
	// releaseTimeout is how long a machine tries to release the lock. If that fails, the lock
	// expires. It equals the time that lock.Lock.Close takes after its context is done.
	releaseTimeout = 2 * time.Second
	// probeInterval is how often a passive machine checks that it can read. It adds to the time in
	// which a stall is detected.
	probeInterval = time.Second
)

// errRequeue means that a machine has lost its turn before the program could use the database.
var errRequeue = errors.New("this machine must queue for the lock again")

// awaitLock returns once this machine holds the lock, and has passed m.takeOver. A machine whose
// replica stalls stays out of the lock's queue until it can read again.
func (m *member) awaitLock(ctx context.Context, mode openMode) (*lock.Lock, error) {
	for {
		activeLock, err := m.queueOnce(ctx, mode)
		if !errors.Is(err, errRequeue) {
			return activeLock, err
		}
		m.probe(ctx)
	}
}

// queueOnce is one attempt of awaitLock. It returns errRequeue if the replica stalls, or if the
// lock expires during the takeover.
func (m *member) queueOnce(ctx context.Context, mode openMode) (*lock.Lock, error) {
	locks := m.node.DB() // a handle of its own, since closing it stops the lock's renewal
	var stalls stallDetector
	ctx, stopWatching := m.watchReplica(ctx, &stalls, locks)

	passive, stopMarking := context.WithCancel(ctx)
	if mode.waitOnly { // OpenFile has created the marker already
		m.tasks.Go(func() { m.markWhilePassive(passive) })
	}
	activeLock, err := m.takeLock(ctx, locks)
	stopMarking()

	if err == nil {
		slot := stalls.begin()
		err = m.takeOver(ctx, mode)
		stalls.end(slot)
		if err == nil && activeLock.Context().Err() != nil {
			err = errRequeue
		}
	}

	if cause := stopWatching(); cause != nil {
		err = cause
	}

	if err == nil {
		return activeLock, nil
	}
	if activeLock != nil {
		_ = releaseLock(activeLock) // otherwise it expires, or the next attempt revokes it
	}
	return nil, err
}

// watchReplica probes the replica until stop is called. The returned context is canceled with
// errRequeue if a probe or another call of stalls takes too long. If stop does not follow a
// cancellation, watchReplica closes locks. stop returns the cause of an earlier cancellation, or
// nil.
func (m *member) watchReplica(
	ctx context.Context, stalls *stallDetector, locks *skiff.DB,
) (_ context.Context, stop func() error) {
	ctx, cancel := context.WithCancelCause(ctx)

	m.tasks.Go(func() {
		for syncutil.Sleep(ctx, probeInterval) {
			slot := stalls.begin()
			m.probe(ctx)
			stalls.end(slot)
		}
	})

	stopped := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		if m.awaitStall(ctx, stalls) {
			m.log().Warn("this machine cannot read its replica, and will not become active until it can: check its disk and network",
				"waited", m.replica.stallLimit())
			cancel(errRequeue)
		}
		select {
		case <-stopped:
		case <-time.After(2 * releaseTimeout): // enough for lock.Take to revoke its entry
			_ = locks.Close() // the attempt is blocked in the kernel, so let its lease expire
		}
	})

	return ctx, func() error {
		cause := context.Cause(ctx)
		cancel(nil)
		close(stopped)
		watching.Wait()
		return cause
	}
}

// probe reads the lock's queue linearizably, as a waiter must to notice its turn. It returns when
// the read has finished or failed, or when ctx is done.
func (m *member) probe(ctx context.Context) {
	it := iterateLockQueue(m.node.DB().WithContext(ctx))
	defer it.Release()
	it.First()
}

// takeOver prepares this machine to become active. The caller holds the lock, so no other machine
// can create the database meanwhile.
func (m *member) takeOver(ctx context.Context, mode openMode) error {
	m.claimLeadership(ctx)
	if m.needsRepair(ctx) { // the lock can arrive before the event
		return errRepairable
	}
	return m.checkExistence(ctx, mode)
}

// takeLock waits for the lock, and logs each machine that holds it meanwhile.
func (m *member) takeLock(ctx context.Context, locks *skiff.DB) (*lock.Lock, error) {
	self := address.Short(m.replica.address)
	if err := revokePredecessors(locks.WithContext(ctx), self); err != nil && ctx.Err() == nil {
		m.log().Warn("could not revoke the lock of this machine's previous process; failover may wait until it expires",
			"reason", err)
	}

	var logging sync.WaitGroup
	defer logging.Wait()
	logCtx, stopLogging := context.WithCancel(ctx)
	defer stopLogging()
	logging.Go(func() {
		logWait := m.waitLogger()
		for holders, err := range lock.Holders(logCtx, locks, lockName) {
			if err == nil && len(holders) > 0 && string(holders[0].Value) != self {
				logWait(string(holders[0].Value) + " has its lock")
			}
		}
	})

	return lock.Take(ctx, locks, lockName, lock.Options{TTL: m.replica.lockTTL, Value: []byte(self)})
}

// releaseLock tries to release the lock, for at most releaseTimeout.
func releaseLock(activeLock *lock.Lock) error {
	done, cancel := context.WithCancel(context.Background())
	cancel()
	return activeLock.Close(done)
}

// iterateLockQueue returns an iterator over the entries of the lock's holder and waiters. The
// layout of the queue is a stored format; see lock/queue.go.
func iterateLockQueue(db *skiff.DB) iterator.Iterator {
	return db.Extension(keyspace.LockExtension).NewIterator(util.BytesPrefix([]byte(lockName+"\x00")), nil)
}

// revokePredecessors deletes the entries with the address self from the lock's queue, including a
// holder's. The cluster admits one process per address, so they belong to earlier processes or
// attempts. A write of theirs that is still in flight is fenced, since its condition is the deleted
// entry.
//
// Package lock does not offer this, because its holders need not fence their work.
func revokePredecessors(locks *skiff.DB, self string) error {
	const onePermit = "\x01"
	it := iterateLockQueue(locks)
	defer it.Release()

	var stale Batch
	for it.Next() {
		if string(it.Value()) == onePermit+self {
			stale.Delete(it.Key())
		}
	}

	if err := it.Error(); err != nil {
		return err
	}
	return locks.Extension(keyspace.LockExtension).Write(&stale, nil)
}

// checkUnlocked returns an error if a machine holds the lock. A holder stores its address as the
// lock's value. Only the first result of lock.Holders is used.
func checkUnlocked(ctx context.Context, db *skiff.DB) error {
	for holders, err := range lock.Holders(ctx, db, lockName) {
		if err != nil || len(holders) == 0 {
			return err
		}
		return fmt.Errorf("%s has it open with SKIFF_ACTIVE=one: "+
			"stop this program on all machines, and start it everywhere with the same value; "+
			"the lock of a killed process expires after SKIFF_FAILOVER, by default within 20 s", holders[0].Value)
	}
	return ctx.Err()
}
