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

// maxAttempts is how often an exchange may lose its compare-and-swap to users. A hot counter can
// need four: find the conflict, store an offer, lose to the Add that takes it, change the record.
const maxAttempts = 4

// errHotKey means that a unit kept losing its compare-and-swap to other writers.
var errHotKey = errors.New("the key is written too often to be merged")

// exchange merges one key or group from a source cluster into its peer, the target, and writes the
// result back. docs/internals/links.md has the rules, and the reasons why they converge.
type exchange struct {
	*link
	source     *side
	unit       unit
	change     *change
	snapshots  map[*side]*skiff.Snapshot // of the batch; they serve the first read of each cluster
	lastLogged record                    // the last loser written to the conflict log; a retry does not log it again
}

// run stamps the source's state, merges it into the target, and writes the result back. A nil error
// means that the target has merged the change. bothMerged is false if the source changed before the
// write-back; the source's feed then reports that change, which causes another exchange.
func (e *exchange) run(ctx context.Context) (bothMerged bool, err error) {
	var delivered *storedState // the source state that the target has merged
	for range maxAttempts {
		x, err := e.readState(ctx, e.source)
		if err != nil || delivered != nil && (x.version != delivered.version || !bytes.Equal(x.value, delivered.value)) {
			return false, err
		}
		var merged state
		if err = e.stampSource(ctx, &x); err == nil {
			merged, err = e.mergeIntoTarget(ctx, &x)
		}
		if err == nil {
			delivered = &x
			// Write back. isCopy is true, because the target already has the merged state.
			err = e.store(ctx, e.source, &x, merged, true)
		}
		if !errors.Is(err, skiff.ErrConflict) {
			return err == nil, err
		}
	}
	return false, errHotKey
}

// readState reads the unit from s: the first time from the batch's snapshot, later from a new one.
func (e *exchange) readState(ctx context.Context, s *side) (storedState, error) {
	if shared := e.snapshots[s]; shared != nil {
		delete(e.snapshots, s)
		if stored, err := s.readUnit(ctx, shared, e.unit, e.options.Prefix); !isViewLost(err) {
			return stored, err
		}
	}
	for {
		snapshot, err := s.db.WithContext(ctx).GetSnapshot()
		if err != nil {
			return storedState{}, err
		}
		stored, err := s.readUnit(ctx, snapshot, e.unit, e.options.Prefix)
		if snapshot.Release(); !isViewLost(err) {
			return stored, err
		}
	}
}

// assignDot detects a user's write that has no record yet, and gives it a dot (its version vector
// entry) and a timestamp, in memory only. c is the unit's latest change from the feed of s, or nil.
func (e *exchange) assignDot(ctx context.Context, s *side, stored *storedState, c *change) error {
	if stored.seen != nil || stored.describes(stored.value, stored.version) {
		// Only the feed shows that an absent unit was put and deleted since its record.
		if stored.value != nil || c == nil || c.version <= stored.Version {
			return nil
		}
		if gone, err := e.tombstoneMayBeGone(ctx, c); gone || err != nil {
			return err
		}
	}
	dot := stored.version
	if e.unit.group || stored.value == nil {
		dot = stored.index // the last change may be a deletion, which leaves no version
	}
	timestamp, err := e.timestampOf(ctx, s, e.unit, stored.version, dot)
	if c != nil {
		timestamp = max(timestamp, s.timestamp(c.time))
	}
	stored.state, stored.seen, stored.unstamped = stored.afterWrite(s.id, stored.value, dot, timestamp), nil, true
	return err
}

// tombstoneMayBeGone reports whether the source may have had a tombstone for c, and removed it. c
// may then be another link's write, which must not be stamped as a new deletion.
func (e *exchange) tombstoneMayBeGone(ctx context.Context, c *change) (bool, error) {
	s, knowledge := e.source, versionMatrix{}
	if time.Since(time.UnixMicro(s.timestamp(c.time))) >= e.options.KeepDeletions {
		return true, nil
	}
	_, err := s.getJSON(ctx, knowledgeKey(e.options.Prefix), &knowledge)
	return knowledge[s.peer.id][s.id] >= c.version, err
}

// stampSource stamps src: if src is a user's write that the source's record lacks, it stores a new
// record. Users' writes cannot fail that. After [skiff.ErrConflict], read the source again.
func (e *exchange) stampSource(ctx context.Context, src *storedState) error {
	s := e.source
	if err := e.assignDot(ctx, s, src, e.change); err != nil {
		return err
	}
	if !e.unit.group && src.overwroteDeletion(e.change.deletion) {
		return e.restoreDeletion(ctx, src)
	}
	if !src.unstamped {
		return nil
	}
	src.unstamped = false
	version, err := s.writeUnit(ctx, e.unit, src, src.state, e.change)
	if !errors.Is(err, skiff.ErrConflict) {
		src.recordVersion = version
		return err
	}
	other, version, err := readRecord(ctx, s.meta, recordKey(e.unit))
	if err != nil || !other.Writes.includes(src.Writes) {
		return cmp.Or(err, skiff.ErrConflict)
	}
	if other.sameValue(&src.record) { // use the other link's dot, so that one write has only one
		src.record, src.recordVersion = other, version
	}
	return nil
}

// restoreDeletion merges an overwritten deletion into the source. ErrConflict then forces a reread.
func (e *exchange) restoreDeletion(ctx context.Context, src *storedState) error {
	s, deletion := e.source, e.change.deletion
	if gone, err := e.tombstoneMayBeGone(ctx, deletion); gone || err != nil {
		return err
	}
	result, err := e.mergeAndLog(ctx, src.state, new(record).afterWrite(s.id, nil, deletion.version, s.timestamp(deletion.time)))
	if err == nil {
		err = e.store(ctx, s, src, result.state, false /* isCopy */)
	}
	return cmp.Or(err, skiff.ErrConflict)
}

// mergeIntoTarget merges src into the target, and returns the target's new state. Retries reread
// only the target, because a frequently written source would invalidate each attempt.
func (e *exchange) mergeIntoTarget(ctx context.Context, src *storedState) (state, error) {
	target := e.source.peer
	for attempt, lostToUsers := 0, 0; attempt < 3*maxAttempts && lostToUsers < maxAttempts; attempt++ {
		dst, err := e.readState(ctx, target)
		if err == nil {
			err = e.assignDot(ctx, target, &dst, nil)
		}
		if err != nil {
			return state{}, err
		}
		result, err := e.mergeAndLog(ctx, src.mergeInput(&dst), dst.mergeInput(src))
		if err == nil {
			err = e.store(ctx, target, &dst, result.state, compareRecords(&result.record, &src.record) == identical)
		}
		if !errors.Is(err, skiff.ErrConflict) {
			return result.state, err
		}
		if dst.keepsValue(&result.state) {
			continue // only the record was compared, so it lost to another link, not to a user
		}
		lostToUsers++
		if result.combined && !e.unit.group && result.value != nil && bytes.Equal(mergeCRDTs(src.value, dst.value), result.value) {
			if err := target.storeOffer(ctx, e.unit, src.state); err != nil {
				return state{}, err
			}
			e.change.offeredTo = target.site
		}
	}
	return state{}, errHotKey
}

// mergeAndLog merges two states with the link's resolver, and logs the loser before it is replaced.
func (e *exchange) mergeAndLog(ctx context.Context, x, y state) (verdict, error) {
	result, err := merge(x, y, func(a, b Version) (Version, error) {
		return e.resolve(ctx, Conflict{[]byte(e.unit.name), e.unit.group, a, b})
	})
	lost := slices.DeleteFunc(result.lost, func(s state) bool { return compareRecords(&s.record, &e.lastLogged) == identical })
	if err != nil || len(lost) == 0 {
		return result, err
	}
	e.lastLogged = lost[0].record
	return result, e.logConflict(ctx, e.unit, lost, result.state)
}

// store writes next to s unless s has it. isCopy means that the peer of s has stored exactly next.
// Only then may the link skip this write in the feed of s.
func (e *exchange) store(ctx context.Context, s *side, old *storedState, next state, isCopy bool) error {
	if has := old.alreadyHas(&next); has && e.change.offeredTo == s.site { // another exchange was faster
		return s.meta.WithContext(ctx).Delete(offerKey(e.unit.id()), nil)
	} else if has {
		return nil
	}
	version, err := s.writeUnit(ctx, e.unit, old, next, e.change)
	if err == nil && isCopy && !e.unit.group && !old.keepsValue(&next) {
		s.noteOwnWrite(e.unit, version)
	}
	return err
}
