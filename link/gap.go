package link

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"maps"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// A change that meets an unrecorded one in the other cluster is postponed: that cluster's watch
// delivers its change with the exact time, and then both are reconciled. This is only safe if the
// watch does deliver it. It does not if the change lies in a gap of the history, and the comparison
// after a gap cannot find a key that both clusters have deleted.

// loadTarget is load for the cluster s that is about to receive a change. If it has an unrecorded
// change that its watch will not deliver, loadTarget records it as a comparison would.
func (l *link) loadTarget(ctx context.Context, s *side, u unit, c *change) (storedState, error) {
	if c != nil && !c.recent {
		return s.load(ctx, u, c)
	}
	from := s.at() // before the read: what the watch has delivered up to here is recorded by then
	h, err := s.loadStable(ctx, u)
	if !errors.Is(err, errNotReceived) {
		return h, err
	}
	switch pending, err := l.willDeliver(ctx, s, u, h, from); {
	case err != nil:
		return h, err
	case !pending:
		c = &change{compared: true}
	case c == nil:
		return h, cmp.Or(s.reserve(ctx, u, h), errNotReceived)
	}
	return s.load(ctx, u, c)
}

// loadStable is load without a change. It returns errNotReceived only for a value that was read between two
// reads of the same record. Otherwise the link's own write, between the two reads of load, would look like a user's.
func (s *site) loadStable(ctx context.Context, u unit) (storedState, error) {
	h, err := s.load(ctx, u, nil)
	for errors.Is(err, errNotReceived) {
		before := h.stored
		if h, err = s.load(ctx, u, nil); h.stored == before {
			break
		}
	}
	return h, err
}

// noVersion is a version that no key has: the first entry of a log is the initial configuration.
const noVersion = 1

// reserve makes sure that a unit has a record that does not expire, before a change for it is postponed. The
// link's knowledge moves past that change. If the unit were then deleted and had no record, the cluster
// would count as having received and deleted the change, see assumeDeleted.
func (s *site) reserve(ctx context.Context, u unit, h storedState) error {
	if h.stored != 0 && !h.Deleted {
		return nil
	}
	placeholder := record{Writes: h.Writes, Time: h.Time, Version: noVersion, Gone: h.gone()}
	_, err := s.put(ctx, recordKey(u), &placeholder, skiff.IfVersion(recordKey(u), h.stored))
	return s.asRefusal(err)
}

// expect is reserve for a change that waits for a later one of its own cluster. If the cluster s has
// no record of the unit, it gets a tombstone that includes no write and does not expire.
func (s *site) expect(ctx context.Context, u unit) error {
	h, err := s.readRecord(ctx, u)
	if err != nil || h.stored != 0 {
		return err
	}
	_, err = s.put(ctx, recordKey(u), &record{Deleted: true, Version: noVersion}, skiff.IfVersion(recordKey(u), 0))
	return s.asRefusal(ignoreConflict(err))
}

// dropPlaceholder removes the record that expect has stored for a unit that was deleted before it arrived.
func (s *site) dropPlaceholder(ctx context.Context, u unit, h storedState) error {
	if !h.Deleted || h.Version != noVersion {
		return nil
	}
	b := new(leveldb.Batch)
	b.Delete(recordKey(u))
	_, err := s.meta.WriteIf(ctx, b, skiff.IfVersion(recordKey(u), h.stored))
	return s.asRefusal(err)
}

// willDeliver reports whether the link is certain to reconcile the unit again: the cluster's watch delivers a
// change after the position, or finds a gap there and compares all keys. h is what the cluster has.
func (l *link) willDeliver(ctx context.Context, s *side, u unit, h storedState, from position) (bool, error) {
	switch {
	case h.version > from.Version:
		return true, nil
	case h.value != nil && !u.group: // a comparison by a release before 0.8 has missed it
		return false, nil
	}
	pending, err := l.deletedAfter(ctx, s, u, from)
	switch {
	case errors.Is(err, skiff.ErrCompacted):
		return false, nil
	case errors.Is(err, skiff.ErrCursor): // the cluster was restored: follow renews it, and all keys are compared
		return true, nil
	}
	return pending, err
}

// maxLookahead bounds the memory of a lookahead, to about 40 MB. Later deletions count as those in a gap.
const maxLookahead = 1 << 20

// lookahead indexes the deletions in a cluster's history that the link has not reached yet. A deleted
// key has no version, so only the history says when it was deleted. The index lets all units of a
// backlog share one pass over that history.
type lookahead struct {
	lock    *semaphore.Weighted // a mutex that respects a context; it guards the fields below
	seed    maphash.Seed
	deleted map[uint64]uint64 // version of the latest deletion, by the hash of a unit
	begin   uint64            // the index covers the history after this version
	end     position          // and up to here
	latest  uint64            // the cluster's version at asked, or later
	asked   time.Time
}

func newLookahead() *lookahead {
	return &lookahead{lock: semaphore.NewWeighted(1), seed: maphash.MakeSeed(), deleted: map[uint64]uint64{}}
}

// dropUpTo removes the deletions that the link has reached.
func (a *lookahead) dropUpTo(reached position) {
	if reached.Version > a.begin {
		a.begin = reached.Version
		maps.DeleteFunc(a.deleted, func(_, version uint64) bool { return version <= a.begin })
	}
	if reached.Version >= a.end.Version {
		a.end = reached
	}
}

// deletedAfter reports whether the cluster's history has a deletion in the unit after a position.
func (l *link) deletedAfter(ctx context.Context, s *side, u unit, from position) (bool, error) {
	a, called := s.lookahead, time.Now()
	if err := a.lock.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer a.lock.Release(1)
	a.dropUpTo(from)
	found := func() bool { return a.deleted[maphash.Comparable(a.seed, u)] != 0 }
	if !found() && !a.asked.After(called) { // callers that waited for the lock share one request
		asked := time.Now()
		mark, err := s.currentPosition(ctx, l.options.Prefix)
		if err != nil {
			return false, err
		}
		a.latest, a.asked = mark.Version, asked
	}
	err := l.lookAhead(ctx, s, func() bool { return found() || a.end.Version >= a.latest || len(a.deleted) >= maxLookahead })
	return found(), err
}

// lookAhead extends the cluster's index until done. The caller holds its lock.
func (l *link) lookAhead(ctx context.Context, s *side, done func() bool) error {
	if done() {
		return nil
	}
	a := s.lookahead
	for commit, err := range s.db.Watch(ctx, util.BytesPrefix(l.options.Prefix), skiff.After(a.end.Cursor), skiff.ProgressEvery(0)) {
		if err != nil {
			return err
		}
		for _, ch := range commit.Changes {
			if ch.Deleted {
				a.deleted[maphash.Comparable(a.seed, l.unitOf(ch.Key))] = commit.Version
			}
		}
		if a.end = (position{Cursor: commit.Cursor, Version: commit.Version}); done() {
			return nil
		}
	}
	return errs.Ended(ctx)
}
