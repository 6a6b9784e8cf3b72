package leveldb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/lock"
)

// This file implements the active/passive failover of ReplicateOne. The machine that has the
// database open holds a lock in the database's group. A paused process does not notice at once that
// it has lost the lock. So each write is fenced by the condition that the lock is still held.

const (
	// lockName is the name of that lock. It must be the same in all releases, and docs/leveldb.md
	// documents it.
	lockName = "leveldb"
	// defaultLockTTL is how long the lock outlives a crashed holder. A holder that cannot renew the
	// lock gives it up after 90% of the TTL.
	defaultLockTTL = 15 * time.Second
	// releaseTimeout limits how long Close tries to release the lock. If that fails, the lock
	// expires.
	releaseTimeout = 2 * time.Second
)

// lost is closed when this process has lost its database.
var lost = make(chan struct{})

// Lost returns a channel that is closed when this process loses the database that it opened with
// [ActiveOne]. That happens if:
//   - The process is paused, or cannot reach a majority of the machines, for 8 to 13 s. These times
//     scale with [Config.Failover].
//   - Its replica is damaged, and a restart would repair it.
//   - Its node has stopped, for example after a disk error.
//
// All calls then return [ErrClosed], and another machine can open the database. The process must
// exit, because its in-memory state is stale. It can be restarted.
func Lost() <-chan struct{} { return lost }

// activeMember is a member that holds the lock, and so has exclusive use of the database.
type activeMember struct {
	*member
	held    *lock.Lock
	gate    *damageGate
	lost    atomic.Bool // the lock was lost, and the database is closed
	unwatch func() bool // stops treating the release of the lock as a loss
}

// open waits until this machine may use the database, and returns it. A read-only handle does not
// need the lock. After ReplicateOne, open waits for the lock. After Replicate, it fails if a
// machine holds the lock.
func (m *member) open(ctx context.Context, o *opt.Options) (backend, error) {
	if o.GetReadOnly() {
		return m, m.SetReadOnly()
	}
	locks := m.node.DB() // stays open when m.DB is closed
	if m.replica.exclusive {
		return m.openExclusive(ctx, locks)
	}
	holder, err := holderOf(ctx, locks)
	if err != nil {
		return nil, err
	}
	if holder != "" {
		return nil, fmt.Errorf("%s has it open with SKIFF_ACTIVE=one: "+
			"stop this program on all machines, and start it everywhere with the same value; "+
			"the lock of a killed process expires after SKIFF_FAILOVER, by default within 20 s", holder)
	}
	return m, nil
}

// openExclusive waits for the lock, so that no other machine has the database open.
func (m *member) openExclusive(ctx context.Context, locks *skiff.DB) (backend, error) {
	held, err := m.takeLock(ctx, locks)
	if err != nil {
		return nil, err
	}
	m.claimLeadership(ctx)
	a := &activeMember{member: m, held: held, gate: m.newDamageGate()}
	if m.needsRepair(ctx) { // the lock can arrive before the event
		m.watcher.cancel(errRepairable)
	}
	if ctx.Err() != nil {
		_ = a.releaseLock() // otherwise the next start revokes it
		return nil, context.Cause(ctx)
	}
	m.log().Info("this machine has the database open")
	// Fence the writes: they apply only while the lock is held.
	m.DB = m.While(held.Condition())
	a.unwatch = context.AfterFunc(held.Context(), a.handleLockLoss)
	m.tasks.Go(func() { m.keepLeadership(held.Context()) })
	m.tasks.Go(func() {
		<-ctx.Done()
		a.resign(context.Cause(ctx))
	})
	return a, nil
}

// takeLock waits for the lock, and logs each machine that holds it meanwhile.
func (m *member) takeLock(ctx context.Context, locks *skiff.DB) (*lock.Lock, error) {
	self := address.Short(m.replica.address)
	if err := revokePredecessors(ctx, locks, self); err != nil && ctx.Err() == nil {
		m.log().Warn("could not revoke the lock of this machine's previous process; failover may wait until it expires", "reason", err)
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

// revokePredecessors deletes the entries with the address self from the lock's queue, including a
// holder's. The cluster admits one process per address, so they belong to earlier processes. A
// write of theirs that is still in flight is fenced, since its condition is the deleted entry.
//
// Package lock does not offer this, because its holders need not fence their work. The layout of
// the queue is a stored format; see lock/queue.go.
func revokePredecessors(ctx context.Context, locks *skiff.DB, self string) error {
	const onePermit = "\x01"
	queue := locks.Extension(keyspace.LockExtension).WithContext(ctx)
	it := queue.NewIterator(util.BytesPrefix([]byte(lockName+"\x00")), nil)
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
	return queue.Write(&stale, nil)
}

// checkExclusive returns an error if, after ReplicateOne, the process has lost its database or
// opens a second path. Standby machines block in OpenFile for the first database, so they would
// never start the members of a second. The first call records the path. The caller holds r.mu.
func (r *replica) checkExclusive(path string) error {
	if !r.exclusive {
		return nil
	}
	select {
	case <-r.lost:
		return errors.New("this process has lost the database: stop it, and start it again")
	default:
	}
	r.onlyPath = cmp.Or(r.onlyPath, path)
	if r.onlyPath != path {
		return fmt.Errorf("this program already uses %s, and SKIFF_ACTIVE=one allows only one replicated database: "+
			"list this path in SKIFF_LOCAL to keep it on this machine", r.onlyPath)
	}
	return nil
}

// holderOf returns the address of the machine that holds the lock, or "" if the lock is free. A
// holder stores its address as the lock's value. Only the first result of lock.Holders is used.
func holderOf(ctx context.Context, db *skiff.DB) (string, error) {
	for holders, err := range lock.Holders(ctx, db, lockName) {
		if err != nil || len(holders) == 0 {
			return "", err
		}
		return string(holders[0].Value), nil
	}
	return "", ctx.Err()
}

// lossReason returns the likely reason why the lock was lost.
func (a *activeMember) lossReason() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := a.node.WaitReady(ctx); err != nil {
		return err
	}
	return errors.New("this process was paused, or the lease of its lock was revoked")
}

// handleLockLoss closes the database and signals Lost. It does nothing if the database is already
// closed.
func (a *activeMember) handleLockLoss() {
	if !a.closeAsLost() {
		return
	}
	a.log().Error(lossMessage, "reason", a.lossReason())
	close(a.replica.lost)
	_ = a.releaseLock()
}

// resign gives up the database because the node is damaged or has stopped. It releases the lock
// before it signals Lost, on which the program exits. It does nothing if the database is already
// closed.
func (a *activeMember) resign(reason error) {
	if !a.closeAsLost() {
		return
	}
	a.log().Error(lossMessage, "reason", reason)
	_ = a.releaseLock() // fails at once on a stopped node; the restart then revokes the lock
	close(a.replica.lost)
}

const lossMessage = "this machine has lost the database, and another machine may be active: stop this process, and start it again"

// closeAsLost makes all calls return ErrClosed. It returns false if the database is already closed.
func (a *activeMember) closeAsLost() bool {
	if a.DB.Close() != nil {
		return false
	}
	a.lost.Store(true)
	return true
}

// Close closes the database, releases the lock, and stops this machine's member. After the lock was
// lost, Close fails, and this machine's member keeps running until the process exits.
func (a *activeMember) Close() error {
	a.unwatch()
	if err := a.DB.Close(); err != nil {
		return err
	}
	if err := a.releaseLock(); err != nil {
		a.log().Warn("could not release the lock; failover waits until it expires", "reason", err)
	}
	return a.stop()
}

func (a *activeMember) releaseLock() error {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	return a.held.Close(ctx)
}
