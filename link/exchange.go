package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
)

// maxAttempts is how often a unit may lose to users before it waits. A hot counter can need four:
// to find the conflict, make the offer, lose to the Add that takes it, and change the record.
const maxAttempts = 4

// errHot means that a unit kept losing its compare-and-swap to other writers.
var errHot = errors.New("the key is written too often to be merged")

// exchange merges one unit from a source cluster into the target, and writes the result back.
// docs/internals/links.md has the rules, and the reasons why they converge.
type exchange struct {
	*link
	source    *side
	unit      unit
	change    *change
	snapshots map[*side]*skiff.Snapshot // of the batch; they serve the first read of each cluster
	logged    record                    // the last logged loser; a retry saves the round trips to log it again
}

// run returns nil if the target has merged the change. equal means that the source also has merged
// the target's state. Otherwise the source has changed, and its feed names the unit again.
func (e *exchange) run(ctx context.Context) (equal bool, err error) {
	var delivered *storedState
	for range maxAttempts {
		x, err := e.read(ctx, e.source)
		if err != nil || delivered != nil && (x.version != delivered.version || !bytes.Equal(x.value, delivered.value)) {
			return false, err
		}
		var merged state
		if err = e.stampSource(ctx, &x); err == nil {
			merged, err = e.deliver(ctx, &x)
		}
		if err == nil {
			delivered = &x
			err = e.store(ctx, e.source, &x, merged, true)
		}
		if !errors.Is(err, skiff.ErrConflict) {
			return err == nil, err
		}
	}
	return false, errHot
}

func (e *exchange) read(ctx context.Context, s *side) (storedState, error) {
	if shared := e.snapshots[s]; shared != nil {
		delete(e.snapshots, s)
		if h, err := s.read(ctx, shared, e.unit, e.options.Prefix); !isViewLost(err) {
			return h, err
		}
	}
	for {
		snapshot, err := s.db.WithContext(ctx).GetSnapshot()
		if err != nil {
			return storedState{}, err
		}
		h, err := s.read(ctx, snapshot, e.unit, e.options.Prefix)
		if snapshot.Release(); !isViewLost(err) {
			return h, err
		}
	}
}

// observe gives a user's write in h its dot and timestamp, without storing them. c is the unit's
// latest change from the feed of s, or nil.
func (e *exchange) observe(ctx context.Context, s *side, h *storedState, c *change) error {
	if h.seen != nil || h.describes(h.value, h.version) {
		// Only the feed shows that an absent unit was put and deleted since its record.
		if h.value != nil || c == nil || c.version <= h.Version {
			return nil
		}
		if expired, err := e.isExpired(ctx, c); expired || err != nil {
			return err
		}
	}
	dot := h.version
	if e.unit.group || h.value == nil {
		dot = h.index // the last change may be a deletion, which leaves no version
	}
	at, err := e.timestampOf(ctx, s, e.unit, h.version, dot)
	if c != nil {
		at = max(at, s.timestamp(c.time))
	}
	h.state, h.seen, h.unstamped = h.next(s.id, h.value, dot, at), nil, true
	return err
}

// isExpired reports whether the source may have had a tombstone for a change, and removed it. The
// change may then be another link's write, which must not be stamped as a new deletion.
func (e *exchange) isExpired(ctx context.Context, c *change) (bool, error) {
	s, known := e.source, versionMatrix{}
	if time.Since(time.UnixMicro(s.timestamp(c.time))) >= e.options.KeepDeletions {
		return true, nil
	}
	_, err := s.get(ctx, knowledgeKey(e.options.Prefix), &known)
	return known[s.peer.id][s.id] >= c.version, err
}

// stampSource makes sure that a stored record includes x. It never waits for users. After
// [skiff.ErrConflict], the caller must read the source again.
func (e *exchange) stampSource(ctx context.Context, x *storedState) error {
	s := e.source
	if err := e.observe(ctx, s, x, e.change); err != nil {
		return err
	}
	if !e.unit.group && x.overwrote(e.change.deletion) {
		return e.restoreDeletion(ctx, x)
	}
	if !x.unstamped {
		return nil
	}
	x.unstamped = false
	version, err := s.write(ctx, e.unit, x, x.state, e.change)
	if !errors.Is(err, skiff.ErrConflict) {
		x.recordVersion = version
		return err
	}
	other, version, err := readRecord(ctx, s.meta, recordKey(e.unit))
	if err != nil || !other.Writes.includes(x.Writes) {
		return cmp.Or(err, skiff.ErrConflict)
	}
	if other.sameValue(&x.record) { // use the other link's dot, so that one write has only one
		x.record, x.recordVersion = other, version
	}
	return nil
}

// restoreDeletion merges a deletion that a link has overwritten into the source.
func (e *exchange) restoreDeletion(ctx context.Context, x *storedState) error {
	s, d := e.source, e.change.deletion
	if expired, err := e.isExpired(ctx, d); expired || err != nil {
		return err
	}
	v, err := e.merge(ctx, x.state, new(record).next(s.id, nil, d.version, s.timestamp(d.time)))
	if err == nil {
		err = e.store(ctx, s, x, v.state, false)
	}
	return cmp.Or(err, skiff.ErrConflict)
}

// deliver merges x into the target, and returns the target's new state. x stays fixed, because a
// hot source would otherwise invalidate each attempt.
func (e *exchange) deliver(ctx context.Context, x *storedState) (state, error) {
	target := e.source.peer
	for attempt, lostToUsers := 0, 0; attempt < 3*maxAttempts && lostToUsers < maxAttempts; attempt++ {
		y, err := e.read(ctx, target)
		if err == nil {
			err = e.observe(ctx, target, &y, nil)
		}
		if err != nil {
			return state{}, err
		}
		v, err := e.merge(ctx, x.versus(&y), y.versus(x))
		if err == nil {
			err = e.store(ctx, target, &y, v.state, compareRecords(&v.record, &x.record) == identical)
		}
		if !errors.Is(err, skiff.ErrConflict) {
			return v.state, err
		}
		if y.keepsValue(&v.state) {
			continue // it lost to another link, which writes less often
		}
		if lostToUsers++; v.combined && !e.unit.group && v.value != nil && bytes.Equal(mergeCRDTs(x.value, y.value), v.value) {
			if err := target.offer(ctx, e.unit, x.state); err != nil {
				return state{}, err
			}
			e.change.offeredTo = target.site
		}
	}
	return state{}, errHot
}

// merge merges two states with the link's resolver, and logs the loser before it is replaced.
func (e *exchange) merge(ctx context.Context, x, y state) (verdict, error) {
	v, err := merge(x, y, func(a, b Version) (Version, error) {
		return e.resolve(ctx, Conflict{[]byte(e.unit.name), e.unit.group, a, b})
	})
	lost := slices.DeleteFunc(v.lost, func(s state) bool { return compareRecords(&s.record, &e.logged) == identical })
	if err != nil || len(lost) == 0 {
		return v, err
	}
	e.logged = lost[0].record
	return v, e.logConflict(ctx, e.unit, lost, v.state)
}

// store writes next to s unless s has it. isCopy means that the peer of s has stored exactly next.
// Only then may the link skip this write in the feed of s.
func (e *exchange) store(ctx context.Context, s *side, old *storedState, next state, isCopy bool) error {
	if has := old.has(&next); has && e.change.offeredTo == s.site { // another exchange was faster
		return s.meta.WithContext(ctx).Delete(offerKey(e.unit.id()), nil)
	} else if has {
		return nil
	}
	version, err := s.write(ctx, e.unit, old, next, e.change)
	if err == nil && isCopy && !e.unit.group && !old.keepsValue(&next) {
		s.noteOwnWrite(e.unit, version)
	}
	return err
}
