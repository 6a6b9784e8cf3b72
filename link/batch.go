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

// change is the latest change of a key or group in a batch, from a feed or from a full comparison.
type change struct {
	version        uint64
	time           time.Time // zero in a comparison
	value          []byte    // of a single key; nil if it was deleted
	deletion       *change   // the latest deletion up to and including this change
	hasEarlier     bool      // the batch has an earlier change of the unit
	fromComparison bool      // not from a feed, so it may need an exchange in each direction
	lowPriority    bool      // it is from a comparison or a backlog, so other writes go first
	isRetry        bool      // it is from side.waiting
	offeredTo      *site     // the cluster that stores an offer for it (see type offer), or nil
}

// Concurrency limits for one batch. An exchange holds the values of both clusters in memory.
const (
	maxFastCopies = 1024
	maxExchanges  = 64
)

// mergeBatch merges changes of s into its peer, by a fast copy if possible, otherwise by a full
// exchange. When it returns nil, each unit is merged, waiting for a retry, or refused.
func (l *link) mergeBatch(ctx context.Context, s *side, changes map[unit]*change) error {
	var mu sync.Mutex
	slowPath := map[unit]*change{}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxFastCopies)
	for u, c := range changes {
		if !c.fromComparison && !c.isRetry && s.isOwnWrite(u, c) {
			continue
		}
		l.hadChanges.Store(true)
		group.Go(func() error {
			e := exchange{link: l, source: s, unit: u, change: c}
			done, err := e.tryFastCopy(groupCtx)
			if done || ignore(err, skiff.ErrConflict) != nil && !isRefusal(err) {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			slowPath[u] = c
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return l.exchangeAll(ctx, s, slowPath)
}

// exchangeAll runs an exchange for each change. Their first attempts share a snapshot per cluster.
func (l *link) exchangeAll(ctx context.Context, s *side, changes map[unit]*change) error {
	if len(changes) == 0 {
		return nil
	}
	snapshots := map[*side]*skiff.Snapshot{}
	for _, cluster := range []*side{s, s.peer} {
		snapshot, err := cluster.db.WithContext(ctx).GetSnapshot()
		if err != nil {
			return err
		}
		defer snapshot.Release()
		snapshots[cluster] = snapshot
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxExchanges)
	for u, c := range changes {
		e := exchange{link: l, source: s, unit: u, change: c, snapshots: maps.Clone(snapshots)}
		group.Go(func() error { return e.runAndRecord(ctx) })
	}
	return group.Wait()
}

// runAndRecord runs the exchange, and updates the lists of waiting and refused units.
func (e *exchange) runAndRecord(ctx context.Context) error {
	refusal := e.refused.entry(e.unit)
	bothMerged, err := e.run(ctx)
	e.source.updateWaiting(e.unit, e.change, err)
	// After a gap or a refusal, the peer's feed may never report its write, so fetch that now.
	if !bothMerged && (err == nil || err == errHotKey) && (e.change.fromComparison || refusal != nil) {
		reverse := exchange{link: e.link, source: e.source.peer, unit: e.unit, change: &change{fromComparison: true}}
		_, reverseErr := reverse.run(ctx)
		reverse.source.updateWaiting(e.unit, reverse.change, reverseErr)
		err = cmp.Or(reverseErr, err)
	}
	if err == errHotKey {
		return nil
	}
	return e.updateRefusals(ctx, e.unit, refusal, err)
}

// tryFastCopy copies a single key's change if it supersedes the target's state. It reads records,
// and writes conditionally on the versions that they imply. Unless done, a full exchange is needed.
func (e *exchange) tryFastCopy(ctx context.Context) (done bool, err error) {
	s, target, c, start := e.source, e.source.peer, e.change, time.Now()
	if e.unit.group || c.isRetry || e.refused.entry(e.unit) != nil {
		return false, nil
	}
	src, dst := storedState{site: s.id}, storedState{site: target.id}
	if src.record, src.recordVersion, err = readRecord(ctx, s.meta, recordKey(e.unit)); err != nil || src.overwroteDeletion(c.deletion) {
		return false, err
	}
	src.value = c.value
	if c.value != nil {
		src.version = c.version
	}
	unstamped := src.Version < c.version
	if unstamped {
		if stamped, err := e.stampChange(ctx, &src); !stamped {
			return false, err
		}
	}
	if dst.record, dst.recordVersion, err = readRecord(ctx, target.meta, recordKey(e.unit)); err != nil {
		return false, err
	}
	switch order := compareRecords(&src.record, &dst.record); {
	case order == identical:
		return e.targetMatches(ctx, &dst.record)
	case order != newer || src.Version != c.version || !unstamped && !src.describes(src.value, src.version):
		return false, nil
	case dst.recordVersion == 0 && (!unstamped || time.Since(start) > time.Second):
		// The target may have received the write by another path, and deleted it since.
		var knowledge versionMatrix
		_, err := target.getJSON(ctx, knowledgeKey(e.options.Prefix), &knowledge)
		if err != nil || knowledge.includes(target.id, src.Writes) {
			return false, err
		}
	case !dst.Deleted:
		dst.version = dst.Version
	}
	err = e.store(ctx, target, &dst, src.state, true /* isCopy */)
	return err == nil, err
}

// stampChange stores the source's record for the change. It fails if the key has changed again.
func (e *exchange) stampChange(ctx context.Context, src *storedState) (stamped bool, err error) {
	s, c := e.source, e.change
	timestamp, tombstoneGone := s.timestamp(c.time), false
	switch {
	case c.fromComparison:
		timestamp, err = e.timestampOf(ctx, s, e.unit, c.version, c.version)
	case c.value == nil && (src.Deleted || src.recordVersion == 0):
		tombstoneGone, err = e.tombstoneMayBeGone(ctx, c)
	}
	if tombstoneGone || err != nil {
		return false, err
	}
	src.state = src.afterWrite(s.id, c.value, c.version, timestamp)
	_, err = s.writeUnit(ctx, e.unit, src, src.state, c)
	return err == nil, err
}

// targetMatches reports whether the target's key agrees with its record r. A comparison checks the
// value. For a feed's change it checks existence, as comparisons miss keys that both clusters lack.
func (e *exchange) targetMatches(ctx context.Context, r *record) (bool, error) {
	db, key := e.source.peer.db, []byte(e.unit.name)
	if !e.change.fromComparison {
		exists, err := db.WithContext(ctx).Has(key, nil)
		return err == nil && exists != r.Deleted, err
	}
	value, version, err := readValue(ctx, db, key)
	return err == nil && r.describes(value, version), err
}

// maxOwnWrites bounds side.ownWrites. A forgotten entry costs only three reads.
const maxOwnWrites = 1 << 16

// noteOwnWrite records that the link has copied the peer's state to s, to skip it in the feed.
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
	return !c.hasEarlier // the earlier change may be a user's deletion that the copy has overwritten
}
