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

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/lock"
)

// This file implements the active/passive failover of ReplicateOne. The machine that has the
// database open holds a lock in the database's group. A paused process does not notice at once that
// it has lost the lock. So each write is fenced by the condition that the lock is still held.

const (
	// lockName is the name of that lock. It must be the same in all releases, and docs/leveldb.md
	// documents it.
	lockName = "leveldb"
	// lockTTL is how long the lock outlives a crashed holder. A holder that cannot renew the lock
	// gives it up after 90% of this time.
	lockTTL = 15 * time.Second
	// releaseTimeout limits how long Close tries to release the lock. If that fails, the lock
	// expires.
	releaseTimeout = 2 * time.Second
)

// lost is closed when this process has lost its database.
var lost = make(chan struct{})

// Lost returns a channel that is closed when this process loses the database that it opened after
// [ReplicateOne]. That happens if the process cannot reach a majority of the machines for 8 to 13
// s, or is paused. All calls then return [ErrClosed], and another machine can open the database.
// The process must exit, because its in-memory state is stale. It can be restarted.
func Lost() <-chan struct{} { return lost }

// activeMember is a member that holds the lock, and so has exclusive use of the database.
type activeMember struct {
	*member
	held    *lock.Lock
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
	holder, err := holderOf(ctx, locks)
	if err != nil {
		return nil, err
	}
	if m.replica.exclusive {
		return m.openExclusive(ctx, locks, holder)
	}
	if holder != "" {
		return nil, fmt.Errorf("%s has it open with SKIFF_ACTIVE=one: stop this program on all machines, and start it everywhere with the same value; "+
			"the lock of a killed process expires within 20 s", holder)
	}
	return m, nil
}

// openExclusive waits for the lock, so that no other machine has the database open. holder is the
// lock's current holder, if any.
func (m *member) openExclusive(ctx context.Context, locks *skiff.DB, holder string) (backend, error) {
	logWait := m.waitLogger()
	self := address.Short(m.replica.address)
	if holder != "" {
		logWait(holder + " has its lock") // may be an earlier process on this machine
	}
	// Only one process can listen at this address, so queue entries with this address belong to
	// earlier processes.
	if err := lock.RemoveWaiters(ctx, locks, lockName, []byte(self)); err != nil {
		m.log().Warn("could not remove this machine's old entries from the lock's queue; the next failover may take 20 s", "reason", err)
	}
	logCtx, stopLogging := context.WithCancel(ctx)
	var logging sync.WaitGroup
	logging.Go(func() {
		for holders, err := range lock.Holders(logCtx, locks, lockName) {
			if err == nil && len(holders) > 0 && string(holders[0].Value) != self {
				logWait(string(holders[0].Value) + " has its lock")
			}
		}
	})
	held, err := lock.Take(ctx, locks, lockName, lock.Options{TTL: lockTTL, Value: []byte(self)})
	stopLogging()
	logging.Wait()
	if err != nil {
		return nil, err
	}
	m.log().Info("this machine has the database open")
	// Fence the writes: they apply only while the lock is held.
	m.DB = m.While(held.Condition())
	a := &activeMember{member: m, held: held}
	a.unwatch = context.AfterFunc(held.Context(), a.handleLockLoss)
	return a, nil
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
		return fmt.Errorf("this program already uses %s, and SKIFF_ACTIVE=one allows only one replicated database: list this path in SKIFF_LOCAL to keep it on this machine", r.onlyPath)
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
	if a.DB.Close() != nil {
		return
	}
	a.lost.Store(true)
	a.log().Error("this machine has lost the database, and another machine may be active: stop this process, and start it again", "reason", a.lossReason())
	close(a.replica.lost)
	_ = a.releaseLock()
}

// Close closes the database, releases the lock, and stops this machine's member. After the lock was
// lost, Close fails, and this machine's member keeps running until the process exits.
func (a *activeMember) Close() error {
	a.unwatch()
	if err := a.DB.Close(); err != nil {
		return err
	}
	if err := a.releaseLock(); err != nil {
		a.log().Warn("could not release the lock; failover may take up to 20 s", "reason", err)
	}
	return a.stop()
}

func (a *activeMember) releaseLock() error {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	return a.held.Close(ctx)
}
