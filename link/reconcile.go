package link

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
)

func (l *link) unitOf(key []byte) unit {
	if l.options.Group != nil {
		if prefix := l.options.Group(key); prefix != nil {
			return unit{string(prefix), true}
		}
	}
	return unit{string(key), false}
}

// Bounds for what is done at the same time. A comparison holds the values of both clusters.
const (
	maxPassing   = 1024
	maxComparing = 64
)

// reconcileAll gives what a cluster has changed to the other one.
func (l *link) reconcileAll(ctx context.Context, s *side, changes map[unit]*change) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxPassing)
	for u, c := range changes {
		if !c.compared && s.isOwnWrite(u, c) { // in a comparison, the other cluster may have changed it since
			continue
		}
		l.active.Store(true)
		group.Go(func() error {
			before := l.refused.entry(u)
			passed, err := l.pass(ctx, u, s, c)
			if err != nil || passed {
				return l.updateRefusals(ctx, u, before, err)
			}
			return l.exchange(ctx, u, s, c)
		})
	}
	return group.Wait()
}

// exchange makes both clusters have the same, unless one refuses it.
func (l *link) exchange(ctx context.Context, u unit, s *side, c *change) error {
	if err := l.comparing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.comparing.Release(1)
	before := l.refused.entry(u)
	return l.updateRefusals(ctx, u, before, l.reconcile(ctx, u, s, c))
}

// pass writes a change to the other cluster if that has no write which the change does not include. Nearly all
// changes are so. It needs no value of the other cluster: that is taken to have what its record describes, which is
// a condition of the write.
func (l *link) pass(ctx context.Context, u unit, s *side, c *change) (passed bool, err error) {
	if u.group || c.deletion != nil && !c.deleted {
		return false, nil
	}
	seen := s.peer.seen()
	x, err := s.readRecord(ctx, u)
	if err != nil || x.described() > c.version {
		return false, err
	}
	from := state{x.record, c.value}
	if x.described() < c.version {
		if from, err = l.signChange(ctx, u, s, x, c); err != nil {
			return false, ignoreConflict(err)
		}
	}
	y, err := s.peer.readRecord(ctx, u)
	if err == nil && compareRecords(&from.record, &y.record) == identical {
		if c.compared { // somebody may have changed it there, and the history that says so is gone
			y.value, y.version, err = s.peer.readValue(ctx, u)
			return err == nil && y.value != nil && y.recorded(nil), err
		}
		return true, nil
	}
	if err != nil || compareRecords(&from.record, &y.record) != newer || y.unknown() && seen.includes(from.Writes) {
		return false, err
	}
	if !y.Deleted {
		y.version = y.described()
	}
	y.canWait = c.canWait()
	if err := s.peer.replace(ctx, u, y, from); err != nil {
		return false, ignoreConflict(err)
	}
	return true, nil
}

// signChange stores the record of a change of a single key. x has the key's record, which describes an earlier
// version. A put is recorded even if a user has overwritten it since, or a key that is rewritten faster than
// that would never be replicated. A backlog skips such puts.
func (l *link) signChange(ctx context.Context, u unit, s *side, x storedState, c *change) (state, error) {
	x.value = c.value
	if !c.deleted {
		x.version = c.version
	}
	signed, err := s.sign(ctx, u, x, c)
	if !errors.Is(err, skiff.ErrConflict) || c.deleted || c.compared || c.backlog {
		return signed, err
	}
	switch again, err := s.readRecord(ctx, u); {
	case err != nil:
		return state{}, err
	case again.described() == c.version: // another link has recorded it
		return state{again.record, c.value}, nil
	case again.stored != x.stored:
		return state{}, skiff.ErrConflict
	}
	if x.described() <= noVersion { // the put may have had a record, which has expired after a later deletion
		if deleted, err := l.deletedAfter(ctx, s, u, s.at()); deleted || err != nil {
			return state{}, skiff.ErrConflict // the put is postponed, which is always safe
		}
	}
	x.overwritten = true
	return s.sign(ctx, u, x, c)
}

func ignoreConflict(err error) error {
	if errors.Is(err, skiff.ErrConflict) {
		return nil
	}
	return err
}

// reconcile makes both clusters have the same, after a change in one of them.
func (l *link) reconcile(ctx context.Context, u unit, s *side, c *change) error {
	var there *change
	switch {
	case l.hurries.Load():
		c = &change{compared: true, recent: true}
		there = c
	case c.compared:
		there = &change{compared: true}
	}
	for {
		err := l.reconcileOnce(ctx, u, s, c, there)
		switch {
		case errors.Is(err, errNotReceived): // the later change comes here, too
			l.postponed.Store(true)
			return nil
		case !errors.Is(err, skiff.ErrConflict): // otherwise somebody has written meanwhile
			return err
		}
	}
}

func (l *link) reconcileOnce(ctx context.Context, u unit, s *side, c, there *change) error {
	seen, seenThere := s.seen(), s.peer.seen()
	x, err := s.load(ctx, u, c)
	if errors.Is(err, errNotReceived) {
		return cmp.Or(s.peer.expect(ctx, u), err)
	}
	if err != nil {
		return err
	}
	if d := s.overwrittenDeletion(u, &x, c); d != nil {
		next, lost, err := l.decide(ctx, u, x.state, *d)
		if err == nil {
			err = s.logConflict(ctx, u, lost, next)
		}
		if err != nil {
			return err
		}
		if err := s.replace(ctx, u, x, next); err != nil {
			return err
		}
		return skiff.ErrConflict // with what was just written, begin again
	}
	y, err := l.loadTarget(ctx, s.peer, u, there)
	if err != nil {
		return err
	}
	y.canWait = x.canWait
	x.assumeDeleted(s.id, seen, &y)
	y.assumeDeleted(s.peer.id, seenThere, &x)
	if r := compareRecords(&x.record, &y.record); r != identical && (x.overwritten && r != newer || y.overwritten && r != older) {
		return skiff.ErrConflict
	}
	next, lost, err := l.decide(ctx, u, x.state, y.state)
	if err != nil {
		return err
	}
	if err := l.logConflict(ctx, u, lost, next); err != nil {
		return err
	}
	return errors.Join(s.replace(ctx, u, x, next), s.peer.replace(ctx, u, y, next))
}

// assumeDeleted makes h a deletion if the cluster has seen what the other one has, and neither has it any more nor
// remembers that it was deleted.
func (h *storedState) assumeDeleted(id string, seen versionVector, there *storedState) {
	if h.unknown() && there.value != nil && seen.includes(there.Writes) {
		h.state = state{record: record{Writes: there.Writes.with(id, there.Writes[id]+1), Time: there.Time + 1, Deleted: true}}
		h.forgotten = true
	}
}

// overwrittenDeletion returns a deletion that a link did not know when it wrote what is there now, nil if there is none.
// Nothing else is overwritten so: a missing key has no version that could be a condition.
func (s *site) overwrittenDeletion(u unit, h *storedState, c *change) *state {
	d := c.deletion
	if u.group || d == nil || d.version <= max(h.Writes[s.id], h.Gone) || d.version >= h.described() {
		return nil
	}
	return &state{record: record{Writes: versionVector{s.id: d.version}, Time: s.timestamp(d.time), Deleted: true}}
}

// decide returns what both clusters should have, and which states lose a conflict.
func (l *link) decide(ctx context.Context, u unit, x, y state) (next state, lost []state, err error) {
	switch compareRecords(&x.record, &y.record) {
	case identical, newer:
		return x, nil, nil
	case older:
		return y, nil, nil
	}
	if x.sameValue(&y.record) {
		return supersede(x, y, x), nil, nil
	}
	v, err := l.resolve(ctx, Conflict{[]byte(u.name), u.group, versionOf(x), versionOf(y)})
	if err != nil {
		return state{}, nil, err
	}
	next = supersede(x, y, stateOf(v))
	if v.Merged {
		return next, nil, nil
	}
	for _, s := range []state{x, y} {
		if !s.sameValue(&next.record) {
			lost = append(lost, s)
		}
	}
	return next, lost, nil
}

// replace stores a state unless the cluster has it.
func (s *side) replace(ctx context.Context, u unit, h storedState, next state) error {
	switch {
	case len(next.Writes) == 0: // neither cluster has anything
		return s.dropPlaceholder(ctx, u, h)
	case compareRecords(&h.record, &next.record) == identical && !h.forgotten && (h.stored != 0 || h.value != nil):
		return nil
	}
	next.Version = 0
	version, err := s.store(ctx, u, h, next)
	if err == nil && version != 0 {
		s.noteOwnWrite(u, version)
	}
	return err
}

// maxRecent bounds the memory for the link's own writes.
const maxOwnWrites = 1 << 16

// remember notes a write of the link, which the cluster's watch returns too.
func (s *side) noteOwnWrite(u unit, version uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ownWrites == nil || len(s.ownWrites) >= maxOwnWrites {
		s.ownWrites = map[string]uint64{}
	}
	s.ownWrites[u.name] = version
}

// wrote reports whether a change is the link's own latest write of a key.
func (s *side) isOwnWrite(u unit, c *change) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if u.group || s.ownWrites[u.name] != c.version {
		return false
	}
	delete(s.ownWrites, u.name)
	return !c.replaces // the earlier change may be a user's, for which a change of the other cluster was postponed
}
