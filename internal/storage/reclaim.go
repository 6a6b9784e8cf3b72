package storage

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// goleveldb compacts a level only when it is too large, so garbage can stay forever. With ascending
// keys it keeps moving the newest tables down, and the tombstones never reach their values. So the
// store measures its garbage (garbage.go), and compacts the ranges in which it outweighs the live
// data (reclaimplan.go). samplecache.go keeps it from reading a table twice.
//
// Invariant: unless an old snapshot is open, the tables return to about twice the live data, plus
// levels 0 and 1, which goleveldb bounds, plus reclaimTables tables.
const (
	// reclaimTables is the least garbage that is worth a routine compaction, and the most live data
	// that one compaction rewrites, in tables.
	reclaimTables = 4
	// eagerWorth is how many bytes may be rewritten to free one, when space is low.
	eagerWorth = 16
	// cheapWorth is the same for a compaction that the disk space does not require. Its range must be
	// 8/9 garbage, which keys that are overwritten at random do not produce.
	cheapWorth = 1.0 / 8
	// drainedTables is the least garbage that is worth a compaction for the sake of iterators, in
	// tables. That is half of the default block cache, so they skip less than that without I/O.
	drainedTables = 2
	// reclaimInterval is the least time between routine rounds, unless much is written.
	reclaimInterval = time.Minute
	// firstDeepLevel is the first level that can keep garbage forever.
	firstDeepLevel = 2
)

// routinePolicy reclaims ranges that are more than half garbage, if a survey shows that the store
// exceeds its bound. Otherwise it reclaims only cheap ranges. With random keys, the others are
// those that goleveldb compacts next anyway, and each manual compaction delays the writer.
func (s *Store) routinePolicy(v survey) reclaimPolicy {
	policy := reclaimPolicy{minLevel: firstDeepLevel, worth: 1, minGain: reclaimTables * s.tableSize}
	if v.gain(policy) < policy.minGain {
		policy.worth = cheapWorth
	}
	return policy
}

// drainedPolicy reclaims ranges that are nearly all garbage, in any level, such as the head of a
// drained queue. They need not matter for the disk space, but an iterator has to read through them.
// The sweep misses them if the deleted values are large, since it counts tombstones.
func (s *Store) drainedPolicy() reclaimPolicy {
	return reclaimPolicy{worth: cheapWorth, minGain: drainedTables * s.tableSize}
}

// eagerPolicy reclaims nearly all garbage.
func (s *Store) eagerPolicy() reclaimPolicy {
	return reclaimPolicy{worth: eagerWorth, minGain: s.tableSize / 8}
}

// reclaimer schedules the rounds that look for garbage and compact it.
type reclaimer struct {
	written  atomic.Int64 // bytes written since the store was opened
	dueAt    atomic.Int64 // value of written at which the writer starts a round
	lowSpace atomic.Bool  // see Store.Reclaim

	running        atomic.Bool // a round is running, and owns the fields below
	routine, eager lastRound
	flushedAt      uint64 // the count of deletions at the last flush by an eager round
	drainedAt      uint64 // 1 + the count of deletions when drainedPolicy last found nothing
}

// lastRound records the latest round with one policy.
type lastRound struct {
	written   int64 // reclaimer.written when it began
	futile    bool  // its compactions freed nothing, in an idle store
	cleanAt   int64 // Store.diskWrites when it began, if it read all tables and found no work
	notBefore time.Time
}

// isDue reports whether enough time has passed for another round, and that round could free
// something. A futile round is not repeated without a write, so an idle store always stops writing.
func (last lastRound) isDue(written, diskWrites int64) bool {
	unchanged := last.futile && last.written == written || last.cleanAt == diskWrites
	return !unchanged && !time.Now().Before(last.notBefore)
}

// Reclaim frees the space of deleted and overwritten values in the background, if there may be
// enough of them. The store's owner calls it every few seconds. lowSpace makes the store reclaim
// nearly all of them without pauses, until the next call.
func (s *Store) Reclaim(lowSpace bool) {
	s.reclaimer.lowSpace.Store(lowSpace || s.nearlyFull())
	s.expireOverrun()
	if s.rlockIfOpen() == nil {
		defer s.mu.RUnlock()
		s.startReclaim()
	}
}

// countWrite starts a round after many bytes, so that garbage is bounded at any write rate. The
// caller keeps the store open.
func (s *Store) countWrite(bytes int) {
	if s.reclaimer.written.Add(int64(bytes)) >= s.reclaimer.dueAt.Load() {
		s.startReclaim()
	}
}

// startReclaim runs reclaimIfDue in the background, unless it is running. The caller keeps the
// store open.
func (s *Store) startReclaim() {
	if s.reclaimer.running.CompareAndSwap(false, true) {
		s.background.Go(func() {
			defer s.reclaimer.running.Store(false)
			s.reclaimIfDue()
		})
	}
}

// scheduleReclaim sets the number of written bytes after which the next round starts.
func (s *Store) scheduleReclaim() {
	s.reclaimer.dueAt.Store(s.reclaimer.written.Load() + max(2*reclaimTables*s.tableSize, s.Size()/8))
}

// reclaimIfDue runs a round, unless the last one is recent, or nothing has changed since.
func (s *Store) reclaimIfDue() {
	r := &s.reclaimer
	lowSpace, written := r.lowSpace.Load(), r.written.Load()
	busy := written >= r.dueAt.Load()

	last, plan, interval := &r.routine, s.planQuiet, reclaimInterval
	switch {
	case lowSpace:
		last, plan, interval = &r.eager, s.planEager, sweepInterval
	case busy:
		plan = s.planRoutine
	}

	if !busy && !last.isDue(written, s.diskWrites()) {
		return
	}
	s.scheduleReclaim()
	if lowSpace && !awaitRelease(s, openViews[*Iterator](s)) { // planEager compacts, see reclaimPolitely
		return
	}

	begun, before, writtenBefore := time.Now(), s.DiskUsage(), s.diskWrites()
	parts, err := plan()
	idle := last.written == written // otherwise flushes can hide what the compactions free
	*last = lastRound{written: written, notBefore: begun.Add(max(interval, sweepPauseFactor*time.Since(begun)))}
	if len(parts) == 0 {
		if err == nil {
			last.cleanAt = writtenBefore
		}
		return
	}

	// A compaction keeps what an older snapshot can read. OnFailure and OnDamage report the errors
	// that matter.
	if !awaitRelease(s, openViews[*Snapshot](s)) || errors.Is(s.reclaimPolitely(parts), errs.ErrNoSpace) {
		return
	}

	freed := before - s.DiskUsage()
	last.futile = idle && freed <= 0
	if freed*eagerWorth < s.diskWrites()-writtenBefore {
		last.notBefore = time.Now().Add(reclaimInterval / 2) // a node can be low on space for months
	}
}

// diskWrites returns the bytes that goleveldb has written, or 0 if the store is closed.
func (s *Store) diskWrites() int64 {
	var stats leveldb.DBStats
	_ = s.Stats(&stats)
	return int64(stats.IOWrite)
}

// planRoutine plans a routine round. It reads the upper levels only if the deep ones have enough
// garbage, because their tables are soon replaced, and their samples are lost.
func (s *Store) planRoutine() ([]reclaimPart, error) {
	if deep, err := s.survey(firstDeepLevel); deep.worthCompacting(s.routinePolicy(deep)) == nil {
		return nil, err
	}
	all, err := s.survey(0)
	return all.plan(s.routinePolicy(all), reclaimTables*s.tableSize), err
}

// planQuiet plans a routine round that is due by time. If that has no work, it looks for drained
// ranges, after deletions and after a start. A busy store does not: its upper levels are compacted
// soon anyway, and each further compaction would delay the writer.
func (s *Store) planQuiet() ([]reclaimPart, error) {
	deletions := 1 + s.deletions.count.Load()
	if parts, err := s.planRoutine(); len(parts) > 0 || deletions == s.reclaimer.drainedAt {
		return parts, err
	}

	parts, err := s.planReclaim(s.drainedPolicy())
	if len(parts) == 0 && err == nil {
		s.reclaimer.drainedAt = deletions
	}
	return parts, err
}

// planEager plans a round on a full disk. Deleted values may still be in the journal, so it
// flushes that first. It fails if there is no space for that.
func (s *Store) planEager() ([]reclaimPart, error) {
	if err := s.makeSpace(); err != nil {
		return nil, err
	}

	policy, deletions := s.eagerPolicy(), s.deletions.count.Load()
	if deletions != s.reclaimer.flushedAt && s.Unflushed() >= policy.minGain {
		if err := s.checkSpace(); err != nil {
			return nil, err
		}
		if err := s.mergeLevel0(); err != nil {
			return nil, err
		}
		s.reclaimer.flushedAt = deletions
	}

	return s.planReclaim(policy)
}

// planReclaim surveys all levels, and returns the compactions that a policy asks for. An error
// means that the plan leaves out a table, see [Store.survey].
func (s *Store) planReclaim(policy reclaimPolicy) ([]reclaimPart, error) {
	if s.Size() < policy.minGain {
		return nil, nil
	}
	v, err := s.survey(0)
	return v.plan(policy, reclaimTables*s.tableSize), err
}

// awaitRelease waits until the old views have been released. It returns false if the store is
// closing.
func awaitRelease[V view](s *Store, old []V) bool {
	for len(old) > 0 {
		if !syncutil.Sleep(s.ctx, pollInterval) {
			return false
		}
		s.viewsMu.Lock()
		old = slices.DeleteFunc(old, func(v V) bool { _, open := s.views[v]; return !open })
		s.viewsMu.Unlock()
	}
	return true
}

// reclaimPolitely compacts the parts, with a pause after each. The pause ends when the writes have
// used half of the space that the part freed, so that they cannot outpace the compactions.
func (s *Store) reclaimPolitely(parts []reclaimPart) error {
	r := &s.reclaimer
	for _, part := range parts {
		// An iterator keeps the input of a compaction on the disk, which checkSpace does not expect.
		if (r.lowSpace.Load() || s.nearlyFull()) && !awaitRelease(s, openViews[*Iterator](s)) {
			return leveldb.ErrClosed
		}

		begun, written := time.Now(), r.written.Load()
		if err := s.reclaim(part); err != nil {
			return err
		}

		hurry := func() bool { return r.lowSpace.Load() || r.written.Load()-written >= part.garbage/2 }
		if !s.pauseUnless(sweepPauseFactor*time.Since(begun), hurry) {
			return leveldb.ErrClosed
		}
	}
	return nil
}

// reclaim compacts one part.
//
// goleveldb rewrites a table of the last level only if a newer table overlaps it. But a value and
// its tombstone both arrive there if a snapshot is open during their compaction. So reclaim first
// rewrites one key of each table.
func (s *Store) reclaim(part reclaimPart) error {
	for _, key := range part.garbageKeys {
		if err := s.checkSpace(); err != nil {
			return err
		}
		if err := s.rewrite([]byte(key)); err != nil {
			return err
		}
	}
	return s.checkDamage(s.compactKeys(part.keys))
}

// rewrite writes a key's current value and version again, or deletes it again if it is absent. It
// excludes other writes meanwhile, so the content of the store does not change.
func (s *Store) rewrite(key []byte) error {
	if err := s.rlockIfOpen(); err != nil {
		return err
	}
	defer s.mu.RUnlock()

	s.writing <- struct{}{}
	defer func() { <-s.writing }()

	var b Batch
	b.b.Delete(keyFirst) // intactJournal relies on batches of more than one key
	switch stored, err := s.db.Get(key, nil); err {
	case nil:
		b.b.Put(key, stored)
	case leveldb.ErrNotFound:
		b.b.Delete(key)
	default:
		return s.checkDamage(err)
	}

	return s.writeLocked(&b, nil)
}
