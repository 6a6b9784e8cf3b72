package lease

import (
	"errors"
	"math"
	"time"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// A key's TTL counts the time during which the cluster has no leader. So the record of a shared lease
// says when it was written, by the cluster's clock, and a new leader subtracts the downtime. Explicit
// leases do not count it, because their holders could not renew them.
//
// Clocks can jump, so a leader subtracts no more than its monotonic clock has seen pass without a
// leader. Only a node that has had no leader since its start relies on the cluster's clock alone. For
// its sake, each leader rewrites its records when that clock jumps.

const (
	// clockSlack is by how much the cluster's clock may move before the records are rewritten. A new
	// leader subtracts so much less, so that smaller jumps end no key early.
	clockSlack = time.Second
	// minDowntime is the longest time without a leader that counts as a failover. Subtracting it would
	// not be worth a write for each lease.
	minDowntime = 10 * time.Second
	// unknownDowntime is the bound of a node that has had no leader since its start.
	unknownDowntime = time.Duration(math.MaxInt64)
)

// maxDowntime returns how much downtime this node may subtract from the leases that it takes over.
// All their records were written at least so long ago, unless the result is unknownDowntime.
func (k *Keeper) maxDowntime() time.Duration {
	hadLeader := k.config.HeardLeader()
	if k.managedUntil.After(hadLeader) {
		hadLeader = k.managedUntil
	}

	switch downtime := time.Since(hadLeader); {
	case hadLeader.IsZero():
		return unknownDowntime
	case downtime <= minDowntime:
		return 0
	default:
		return downtime
	}
}

// age returns how long before now the record was written, less clockSlack. now is the cluster's
// time. The result is 0 for a record without a time.
func (r record) age(now int64) time.Duration {
	if r.written == 0 || now == 0 {
		return 0
	}
	return max(time.UnixMicro(now).Sub(time.UnixMicro(r.written)), clockSlack) - clockSlack
}

// countDowntime shortens a lease that has just been loaded by the age of its record, up to maxDowntime.
// The result must be stored at once, because the next leader will not know of the downtime.
func (l *lease) countDowntime(age, maxDowntime time.Duration) {
	downtime := min(age, maxDowntime)
	if downtime == 0 {
		// Checkpoints keep a record younger, unless the clock has jumped unseen by the previous leader.
		l.recordOutdated = age > checkpointInterval(l.ttl)+maxOverdue+minDowntime
		return
	}

	l.left = max(l.left-downtime, 0)
	l.recordHasFullTTL = false
	l.recordOutdated = true
	if l.left == 0 {
		l.since = l.since.Add(-maxOverdue) // its keys are visible, so their deletion must not yield
	}
}

// recordTime returns the time for a record, or 0 if it is not known. It follows the cluster's clock
// only through checkClock, so that no record misses a jump. It uses that clock's upper bound, and ages
// use the lower one, so a minority of wrong clocks ends no key early.
func (t *term) recordTime() int64 {
	if origin := t.clockOrigin.Load(); origin != 0 {
		return origin + time.Since(t.began).Microseconds()
	}
	return 0
}

// CheckClock rewrites the records of the shared leases if the cluster's clock has jumped. Call it
// after each measurement of that clock. It does not block.
func (k *Keeper) CheckClock() {
	if t := k.currentTerm(); t != nil {
		t.checkClock()
	}
}

// checkClock implements [Keeper.CheckClock].
func (t *term) checkClock() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.Latest()
	jump := time.UnixMicro(now).Sub(time.UnixMicro(t.recordTime()))
	if now == 0 || jump.Abs() <= clockSlack {
		return
	}

	t.setClock(now)
	for _, l := range t.leases {
		if l.kind != KindShared {
			continue
		}
		l.recordOutdated = true
		if l.locked == nil { // it is due now
			t.queue.remove(l)
			t.queue.add(l)
		}
	}
	t.wakeDispatcher()
}

// setClock makes recordTime continue from now, which is the cluster's time, or 0 if that is not known.
func (t *term) setClock(now int64) {
	if now != 0 {
		t.clockOrigin.Store(now - time.Since(t.began).Microseconds())
	}
}

// DateRecords gives a time, in microseconds since 1970, to the records of shared leases that have
// none, as those of 0.20.0. The store must belong to no running node. The write is not synced.
func DateRecords(s *storage.Store, written int64) error {
	var b storage.Batch
	var versionErr error
	err := eachRecord(s, keyspace.AllLeases(0), func(id uint64, r record) (more bool) {
		if r.kind != KindShared || r.written != 0 {
			return true
		}

		var version uint64
		version, versionErr = storedVersion(s, keyspace.Lease(id))
		r.written = written
		b.Put(keyspace.Lease(id), r.encode(), version)
		return versionErr == nil
	})
	if err := errors.Join(err, versionErr); err != nil {
		return err
	}
	return s.Write(&b)
}
