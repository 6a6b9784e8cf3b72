package link

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
)

// change is the latest change of a unit in a batch, from a feed or from a comparison.
type change struct {
	version     uint64
	time        time.Time // zero in a comparison
	value       []byte    // of a single key; nil if it was deleted
	deletion    *change   // the latest deletion up to and including this change
	replaces    bool      // the batch has an earlier change of the unit
	compared    bool      // it is from a comparison, and needs both directions
	lowPriority bool      // it is from a comparison or a backlog, so other writes go first
	retry       bool      // it is from the list of waiting units
	offeredTo   *site     // the cluster that has an offer for it, or nil
}

// Concurrency limits for one batch. An exchange holds the values of both clusters in memory.
const (
	maxCopies    = 1024
	maxExchanges = 64
)

// mergeBatch merges changes of s into its peer. When it returns nil, each unit is merged, waiting
// or refused.
func (l *link) mergeBatch(ctx context.Context, s *side, changes map[unit]*change) error {
	var mu sync.Mutex
	rest := map[unit]*change{}
	group, copying := errgroup.WithContext(ctx)
	group.SetLimit(maxCopies)
	for u, c := range changes {
		if !c.compared && !c.retry && s.isOwnWrite(u, c) {
			continue
		}
		l.active.Store(true)
		group.Go(func() error {
			e := exchange{link: l, source: s, unit: u, change: c}
			done, err := e.copy(copying)
			if done || ignore(err, skiff.ErrConflict) != nil && !isRefusal(err) {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			rest[u] = c
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return l.exchangeAll(ctx, s, rest)
}

// exchangeAll exchanges units. They share one snapshot of each cluster for their first attempt.
func (l *link) exchangeAll(ctx context.Context, s *side, changes map[unit]*change) error {
	if len(changes) == 0 {
		return nil
	}
	snapshots := map[*side]*skiff.Snapshot{}
	for _, of := range []*side{s, s.peer} {
		snapshot, err := of.db.WithContext(ctx).GetSnapshot()
		if err != nil {
			return err
		}
		defer snapshot.Release()
		snapshots[of] = snapshot
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxExchanges)
	for u, c := range changes {
		e := exchange{link: l, source: s, unit: u, change: c, snapshots: maps.Clone(snapshots)}
		group.Go(func() error { return e.settle(ctx) })
	}
	return group.Wait()
}

// settle runs the exchange, and updates the lists of waiting and refused units.
func (e *exchange) settle(ctx context.Context) error {
	refusal := e.refused.entry(e.unit)
	equal, err := e.run(ctx)
	e.source.updateWaiting(e.unit, e.change, err)
	// After a gap or a refusal, no feed is certain to name the peer's write.
	if !equal && (err == nil || err == errHot) && (e.change.compared || refusal != nil) {
		back := exchange{link: e.link, source: e.source.peer, unit: e.unit, change: &change{compared: true}}
		_, backErr := back.run(ctx)
		back.source.updateWaiting(e.unit, back.change, backErr)
		err = cmp.Or(backErr, err)
	}
	if err == errHot {
		return nil
	}
	return e.updateRefusals(ctx, e.unit, refusal, err)
}

// copy is the fast path for a change of a single key that supersedes the target's state. It reads
// records only. Its writes are conditional on the keys having the versions that it assumes.
func (e *exchange) copy(ctx context.Context) (done bool, err error) {
	s, target, c, begun := e.source, e.source.peer, e.change, time.Now()
	if e.unit.group || c.retry || e.refused.entry(e.unit) != nil {
		return false, nil
	}
	x, y := storedState{site: s.id}, storedState{site: target.id}
	if x.record, x.recordVersion, err = readRecord(ctx, s.meta, recordKey(e.unit)); err != nil || x.overwrote(c.deletion) {
		return false, err
	}
	if x.value = c.value; c.value != nil {
		x.version = c.version
	}
	isNew := x.Version < c.version
	if isNew {
		if stamped, err := e.stampChange(ctx, &x); !stamped {
			return false, err
		}
	}
	if y.record, y.recordVersion, err = readRecord(ctx, target.meta, recordKey(e.unit)); err != nil {
		return false, err
	}
	switch order := compareRecords(&x.record, &y.record); {
	case order == identical:
		return e.targetMatches(ctx, &y.record)
	case order != newer || x.Version != c.version || !isNew && !x.describes(x.value, x.version):
		return false, nil
	case y.recordVersion == 0 && (!isNew || time.Since(begun) > time.Second):
		// The target may have received the write by another path, and deleted it since.
		var known versionMatrix
		_, err := target.get(ctx, knowledgeKey(e.options.Prefix), &known)
		if err != nil || known.includes(target.id, x.Writes) {
			return false, err
		}
	case !y.Deleted:
		y.version = y.Version
	}
	err = e.store(ctx, target, &y, x.state, true)
	return err == nil, err
}

// stampChange stores the record of the change, if the key still has its value.
func (e *exchange) stampChange(ctx context.Context, x *storedState) (stamped bool, err error) {
	s, c := e.source, e.change
	at, expired := s.timestamp(c.time), false
	switch {
	case c.compared:
		at, err = e.timestampOf(ctx, s, e.unit, c.version, c.version)
	case c.value == nil && (x.Deleted || x.recordVersion == 0):
		expired, err = e.isExpired(ctx, c)
	}
	if expired || err != nil {
		return false, err
	}
	x.state = x.next(s.id, c.value, c.version, at)
	_, err = s.write(ctx, e.unit, x, x.state, c)
	return err == nil, err
}

// targetMatches reports whether the target's key agrees with its record. A comparison looks for any
// change in a gap. It misses keys that neither cluster had, so the feed looks for deletions.
func (e *exchange) targetMatches(ctx context.Context, r *record) (bool, error) {
	db, key := e.source.peer.db, []byte(e.unit.name)
	if !e.change.compared {
		exists, err := db.WithContext(ctx).Has(key, nil)
		return err == nil && exists != r.Deleted, err
	}
	value, version, err := readValue(ctx, db, key)
	return err == nil && r.describes(value, version), err
}

// maxOwnWrites bounds side.ownWrites. A forgotten entry costs only three reads.
const maxOwnWrites = 1 << 16

// noteOwnWrite notes that the link has copied the peer's state to s at a version.
func (s *side) noteOwnWrite(u unit, version uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ownWrites == nil || len(s.ownWrites) >= maxOwnWrites {
		s.ownWrites = map[unit]uint64{}
	}
	s.ownWrites[u] = version
}

// isOwnWrite reports whether a change is only the link's copy of the peer's state.
func (s *side) isOwnWrite(u unit, c *change) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ownWrites[u] != c.version {
		return false
	}
	delete(s.ownWrites, u)
	return !c.replaces // the earlier change may be a user's deletion that the copy has overwritten
}
