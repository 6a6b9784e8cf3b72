package leveldb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff/lock"
)

// This file has the active side of ActiveOne's failover. The machine that has the database open
// holds a lock in the database's group. A paused process does not notice at once that it has lost
// the lock. So each write is fenced by the condition that the lock is still held.

// exitGrace is how long calls stay blocked after Lost is closed, or Close has returned. A program
// that ignores errors would report a failed write as stored. It needs only milliseconds to exit,
// and the rest is a margin for a busy machine.
const exitGrace = time.Second

// drainTimeout is how long Close waits for the writes in flight. A write that Close interrupts
// returns an error, although it may be applied.
const drainTimeout = time.Second

// allWrites is the size of activeMember.writes, which therefore limits nothing until Close.
const allWrites = math.MaxInt64

// lost is closed when this process has lost its database.
var lost = make(chan struct{})

// Lost returns a channel that is closed when this process loses the database that it opened, or
// waited for, with [ActiveOne]. That happens if:
//   - The process is paused, or cannot reach a majority of the machines, for 8 to 13 s. These times
//     scale with [Config.Failover].
//   - A read or a write has waited for twice Config.Failover, and at least 30 s, for example for a
//     hung disk, or behind the program's own writes. That does not apply to the cluster's only
//     voter, or to [DB.CompactRange].
//   - Its replica is damaged, and a restart would repair it. That takes another member with a
//     healthy replica, and a quorum without this machine.
//   - Its node has stopped, for example after a disk error.
//
// Another machine can then open the database. The process must exit at once, because its in-memory
// state is stale. It can be restarted.
//
// All calls block from the loss until one second after the channel is closed, so that a program
// exits before it can misread an error. They then return [ErrClosed], or skiff.ErrUnknownOutcome
// for a write that was already sent. Only [DB.Close] returns as soon as the channel is closed.
func Lost() <-chan struct{} { return lost }

// These errors say why an activeMember's calls end. Neither matches ErrClosed, which would tell the
// caller of a sent write that it was not applied.
var (
	errClosedByProgram = errors.New("the program has closed the database")
	errLockEnded       = errors.New("its lock has expired, or was revoked")
)

// activeMember is a member that holds the lock, and so has exclusive use of the database.
type activeMember struct {
	*member
	activeLock *lock.Lock
	gate       *damageGate
	stalls     stallDetector
	writes     *semaphore.Weighted // each write in flight holds one unit, and Close takes all

	// ctx is canceled by Close or by a loss. The first cause decides which of the two it is.
	ctx     context.Context
	end     context.CancelCauseFunc
	mayFail chan struct{} // closed after ctx, once calls may report that the database is closed
	closed  atomic.Bool   // Close has finished, so new calls fail at once
}

// activate returns the database of a machine that holds the lock, and starts to watch for a loss.
func (m *member) activate(activeLock *lock.Lock) *activeMember {
	a := &activeMember{member: m, activeLock: activeLock, gate: m.newDamageGate(), mayFail: make(chan struct{})}
	a.writes = semaphore.NewWeighted(allWrites)
	a.ctx, a.end = context.WithCancelCause(m.watcher.usable)

	m.DB = m.WithContext(a.ctx)
	// Fence the writes: they apply only while the lock is held.
	m.DB = m.While(activeLock.Condition())

	m.active.Store(true)
	m.log().Info("this machine has the database open")

	context.AfterFunc(activeLock.Context(), func() { a.end(errLockEnded) })
	m.tasks.Go(func() { m.keepLeadership(activeLock.Context()) })
	m.tasks.Go(a.supervise)
	return a
}

// supervise waits until the database is closed or lost. After a loss, it lets the calls fail.
func (a *activeMember) supervise() {
	if a.awaitStall(a.ctx, &a.stalls) {
		a.end(fmt.Errorf("a call has waited for %v: check the disk, the network and the program's load",
			a.replica.stallLimit()))
	}
	if reason := context.Cause(a.ctx); reason != errClosedByProgram {
		a.signalLoss(reason)
		time.Sleep(exitGrace)
		close(a.mayFail)
	}
}

// signalLoss releases the lock, logs the reason, and closes Lost, on which the program exits. It
// does not wait for the node's disk or for the log, which may hang.
func (a *activeMember) signalLoss(reason error) {
	stillHeld := a.activeLock.Context().Err() == nil
	released := make(chan struct{})
	a.tasks.Go(func() {
		defer close(released)
		_ = releaseLock(a.activeLock) // fails at once on a stopped node; the restart then revokes the lock
	})
	if stillHeld {
		select {
		case <-released:
		case <-time.After(releaseTimeout):
		}
	}

	if reason == errLockEnded && a.node.Leader() == "" {
		reason = fmt.Errorf("%w, and its node finds no leader", reason)
	}
	a.log().Error("this machine has lost the database, and another machine may be active: stop this process, and start it again",
		"reason", reason)
	a.replica.flushLog()
	close(a.replica.lost)
}

// Close drains the writes, releases the lock, and stops this machine's member. That can take
// seconds, during which the program may still serve requests. So the calls that overlap Close stay
// blocked until exitGrace after it.
//
// After a loss, Close only returns ErrClosed: the other calls stay blocked, and the member keeps
// running until the process exits.
func (a *activeMember) Close() error {
	a.drainAndCancel()
	if context.Cause(a.ctx) != errClosedByProgram {
		<-a.replica.lost
		return ErrClosed
	}

	if err := a.DB.Close(); err != nil {
		return err // this is a second Close
	}
	if err := releaseLock(a.activeLock); err != nil {
		a.log().Warn("could not release the lock; failover waits until it expires", "reason", err)
	}

	err := a.stop()
	a.closed.Store(true)
	time.AfterFunc(exitGrace, func() { close(a.mayFail) })
	return err
}

// drainAndCancel cancels a.ctx once no write is in flight, or after drainTimeout. The semaphore is
// FIFO, so it admits no new write during the wait.
func (a *activeMember) drainAndCancel() {
	cancel := func() { a.end(errClosedByProgram) }
	defer time.AfterFunc(drainTimeout, cancel).Stop()
	_ = a.writes.Acquire(a.ctx, allWrites) // fails only if a.ctx is canceled already
	cancel()
}
