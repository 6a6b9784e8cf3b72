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
type keyChange struct {
	version          uint64
	time             time.Time      // zero in a comparison
	value            []byte         // of a single key; nil if it was deleted
	deletion         *keyChange     // the latest deletion up to and including this change
	hasEarlierChange bool           // the batch has an earlier change of the unit
	fromFeed         bool           // not from a feed, so it may need an exchange in each direction
	lowPriority      bool           // it is from a comparison or a backlog, so other writes go first
	isRetry          bool           // it is from side.waiting
	offeredTo        *clusterHandle // the cluster that stores an offer for it (see type offer), or nil
}

// Concurrency limits for one batch. An exchange holds the values of both clusters in memory.
const (
	maxFastCopies = 1024
	maxExchanges  = 64
)

// mergeBatch merges changes of s into its peer, by a fast copy if possible, otherwise by a full
// exchange. When it returns nil, each unit is merged, waiting for a retry, or refused.
func (l *link) mergeBatch(ctx context.Context, source *linkedCluster, changes map[keyOrGroup]*keyChange) error {
	var mu sync.Mutex
	slowPath := map[keyOrGroup]*keyChange{}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxFastCopies)
	for key, change := range changes {
		if change.fromFeed && !change.isRetry && source.isOwnWrite(key, change) {
			continue
		}
		l.changedSinceRestoreCheck.Store(true)
		group.Go(func() error {
			e := exchange{link: l, source: source, key: key, change: change}
			done, err := e.tryFastCopy(groupCtx)
			if done || ignore(err, skiff.ErrConflict) != nil && !isRefusal(err) {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			slowPath[key] = change
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return l.exchangeAll(ctx, source, slowPath)
}

// exchangeAll runs an exchange for each change. Their first attempts share a snapshot per cluster.
func (l *link) exchangeAll(ctx context.Context, source *linkedCluster, changes map[keyOrGroup]*keyChange) error {
	if len(changes) == 0 {
		return nil
	}
	snapshots := map[*linkedCluster]*skiff.Snapshot{}
	for _, cluster := range []*linkedCluster{source, source.peer} {
		snapshot, err := cluster.db.WithContext(ctx).GetSnapshot()
		if err != nil {
			return err
		}
		defer snapshot.Release()
		snapshots[cluster] = snapshot
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxExchanges)
	for key, change := range changes {
		e := exchange{link: l, source: source, key: key, change: change, snapshots: maps.Clone(snapshots)}
		group.Go(func() error { return e.runAndUpdateLists(ctx) })
	}
	return group.Wait()
}

// runAndUpdateLists runs the exchange, and updates the lists of waiting and refused units.
func (e *exchange) runAndUpdateLists(ctx context.Context) error {
	refusal := e.refusals.entry(e.key)
	bothMerged, err := e.run(ctx)
	e.source.updateWaiting(e.key, e.change, err)
	// After a gap or a refusal, the peer's feed may never report its write, so fetch that now.
	if !bothMerged && (err == nil || err == errHotKey) && (!e.change.fromFeed || refusal != nil) {
		reverse := exchange{link: e.link, source: e.source.peer, key: e.key, change: &keyChange{fromFeed: false}}
		_, reverseErr := reverse.run(ctx)
		reverse.source.updateWaiting(e.key, reverse.change, reverseErr)
		err = cmp.Or(reverseErr, err)
	}
	if err == errHotKey {
		return nil
	}
	return e.updateRefusals(ctx, e.key, refusal, err)
}

// tryFastCopy copies a single key's change if it supersedes the target's state. It reads records,
// and writes conditionally on the versions that they imply. Unless done, a full exchange is needed.
func (e *exchange) tryFastCopy(ctx context.Context) (done bool, err error) {
	source, target, change, start := e.source, e.source.peer, e.change, time.Now()
	if e.key.isGroup || change.isRetry || e.refusals.entry(e.key) != nil {
		return false, nil
	}
	src, dst := storedState{siteID: source.id}, storedState{siteID: target.id}
	if src.record, src.recordVersion, err = readRecord(ctx, source.meta, recordKey(e.key)); err != nil || src.overwroteDeletion(change.deletion) {
		return false, err
	}
	src.value = change.value
	if change.value != nil {
		src.valueVersion = change.version
	}
	unrecorded := src.Version < change.version
	if unrecorded {
		if recorded, err := e.recordChange(ctx, &src); !recorded {
			return false, err
		}
	}
	if dst.record, dst.recordVersion, err = readRecord(ctx, target.meta, recordKey(e.key)); err != nil {
		return false, err
	}
	switch order := compareRecords(&src.record, &dst.record); {
	case order == identical:
		return e.targetMatches(ctx, &dst.record)
	case order != newer || src.Version != change.version || !unrecorded && !src.describes(src.value, src.valueVersion):
		return false, nil
	case dst.recordVersion == 0 && (!unrecorded || time.Since(start) > time.Second):
		// The target may have received the write by another path, and deleted it since.
		var knowledge versionMatrix
		_, err := readJSON(ctx, target.meta, knowledgeKey(e.options.Prefix), &knowledge)
		if err != nil || knowledge.includes(target.id, src.Writes) {
			return false, err
		}
	case !dst.Deleted:
		dst.valueVersion = dst.Version
	}
	err = e.store(ctx, target, &dst, src.state, true /* isCopy */)
	return err == nil, err
}

// recordChange stores the source's record for the change. It fails if the key has changed again.
func (e *exchange) recordChange(ctx context.Context, src *storedState) (recorded bool, err error) {
	source, change := e.source, e.change
	timestamp, tombstoneGone := source.timestamp(change.time), false
	switch {
	case !change.fromFeed:
		timestamp, err = e.timestampOf(ctx, source, e.key, change.version, change.version)
	case change.value == nil && (src.Deleted || src.recordVersion == 0):
		tombstoneGone, err = e.tombstoneMayBeRemoved(ctx, change)
	}
	if tombstoneGone || err != nil {
		return false, err
	}
	src.state = src.afterWrite(source.id, change.value, change.version, timestamp)
	_, err = source.compareAndSwap(ctx, e.key, src, src.state, change)
	return err == nil, err
}

// targetMatches reports whether the target's key agrees with its record r. A comparison checks the
// value. For a feed's change it checks existence, as comparisons miss keys that both clusters lack.
func (e *exchange) targetMatches(ctx context.Context, r *record) (bool, error) {
	db, key := e.source.peer.db, []byte(e.key.name)
	if e.change.fromFeed {
		exists, err := db.WithContext(ctx).Has(key, nil)
		return err == nil && exists != r.Deleted, err
	}
	value, version, err := readValue(ctx, db, key)
	return err == nil && r.describes(value, version), err
}

// maxOwnWrites bounds side.ownWrites. A forgotten entry costs only three reads.
const maxOwnWrites = 1 << 16

// noteOwnWrite records that the link has copied the peer's state to s, to skip it in the feed.
func (c *linkedCluster) noteOwnWrite(key keyOrGroup, version uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ownWrites == nil || len(c.ownWrites) >= maxOwnWrites {
		c.ownWrites = map[keyOrGroup]uint64{}
	}
	c.ownWrites[key] = version
}

// isOwnWrite reports whether a change is only the link's copy of the peer's state.
func (c *linkedCluster) isOwnWrite(key keyOrGroup, change *keyChange) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ownWrites[key] != change.version {
		return false
	}
	delete(c.ownWrites, key)
	return !change.hasEarlierChange // the earlier change may be a user's deletion that the copy has overwritten
}
