package link

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
)

// keyChange is a key or group to merge, with its latest change in a batch, if that is known.
type keyChange struct {
	version          uint64
	time             time.Time      // of the commit; zero unless fromFeed
	value            []byte         // of a single key; nil if it was deleted
	expiry           skiff.Expiry   // of the put; it can be ExpiryKept
	expired          bool           // the deletion was the end of a TTL or lease
	deletion         *keyChange     // the latest deletion up to and including this change
	hasEarlierChange bool           // the batch has an earlier change of the key
	fromFeed         bool           // false in compareAll and retryRefused, which may have to merge in both directions
	lowPriority      bool           // it is from a comparison or a backlog, so other writes go first
	isRetry          bool           // a retry of a hot key, see type waitingKey
	offeredTo        *clusterHandle // the cluster that stores an offer for it (see type offer), or nil
}

// Concurrency limits for one batch. An exchange holds the values of both clusters in memory.
const (
	maxFastCopies = 1024
	maxExchanges  = 64
)

// mergeBatch merges changes of source into its peer, by a fast copy if possible, otherwise by a
// full exchange. When it returns nil, each key is merged, waiting for a retry, or refused.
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
			fatal := err != nil && !errors.Is(err, skiff.ErrConflict) && !isRefusal(err)
			if done || fatal {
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

// runAndUpdateLists merges the key, and updates the lists of hot keys to retry and of refused keys.
func (e *exchange) runAndUpdateLists(ctx context.Context) error {
	refusalBefore := e.refusals.entry(e.key)
	bothMerged, err := e.run(ctx)
	e.source.updateWaiting(e.key, e.change, err)

	writeBackMissing := !bothMerged && (err == nil || err == errHotKey)
	// After a comparison or a refusal, the peer's feed may never report its write, so fetch it now.
	if writeBackMissing && (!e.change.fromFeed || refusalBefore != nil) {
		reverse := exchange{link: e.link, source: e.source.peer, key: e.key, change: &keyChange{fromFeed: false}}
		_, reverseErr := reverse.run(ctx)
		reverse.source.updateWaiting(e.key, reverse.change, reverseErr)
		err = cmp.Or(reverseErr, err)
	}

	if err == errHotKey { // the key is in the waiting list now
		return nil
	}
	return e.updateRefusals(ctx, e.key, refusalBefore, err)
}

// tryFastCopy copies a single key's change if it supersedes the target's state. It reads only
// records (version vectors), and writes if the keys match them. If not done, call exchange.run.
func (e *exchange) tryFastCopy(ctx context.Context) (done bool, err error) {
	source, target := e.source, e.source.peer
	change := e.change
	start := time.Now()
	if e.key.isGroup || change.isRetry || change.expiry == skiff.ExpiryKept || e.refusals.entry(e.key) != nil {
		return false, nil
	}

	src, dst := storedState{siteID: source.id}, storedState{siteID: target.id}
	if src.record, src.recordVersion, err = readRecord(ctx, source.meta, recordKey(e.key)); err != nil ||
		src.overwroteDeletion(change.deletion) {
		return false, err
	}

	src.value = change.value
	if change.value != nil {
		src.valueVersion = change.version
	}
	unrecorded := src.Version < change.version // the source's record predates the change
	if unrecorded {
		if src.mayBeKept(change.expiry) && src.Origin != source.id { // see hasKeptLease
			return false, nil
		}
		if recorded, err := e.recordChange(ctx, &src); !recorded {
			return false, err
		}
	}

	if dst.record, dst.recordVersion, err = readRecord(ctx, target.meta, recordKey(e.key)); err != nil {
		return false, err
	}

	justRecorded := unrecorded && time.Since(start) <= time.Second
	switch order := compareRecords(&src.record, &dst.record); {
	case order == identical:
		return e.targetMatches(ctx, &dst.record)
	case order != newer || src.Version != change.version || !unrecorded && !src.describes(src.value, src.valueVersion):
		return false, nil // a conflict, or the source's record describes another write
	case src.Released || target.isOrigin(&src.record):
		return false, nil // the target may have the original, whose TTL or lease only a snapshot shows
	case dst.recordVersion == 0 && !justRecorded:
		// The target may have received the write by another path, and deleted it since.
		var knowledge versionMatrix
		_, err := readJSON(ctx, target.meta, knowledgeKey(e.options.Prefix), &knowledge)
		if err != nil || knowledge.includes(target.id, src.Writes) {
			return false, err
		}
	case !dst.Deleted:
		dst.valueVersion = dst.Version // the write fails if a user has changed the key since its record
	}

	err = e.store(ctx, target, &dst, src.state, true /* peerHasIt */)
	return err == nil, err
}

// recordChange adds the change to the source's version vector. It fails if the key changed again.
func (e *exchange) recordChange(ctx context.Context, src *storedState) (recorded bool, err error) {
	timestamp := e.source.timestamp(e.change.time)
	var tombstoneGone bool
	switch {
	case !e.change.fromFeed: // the change has no time
		timestamp, err = e.timestampOf(ctx, e.source, e.key, e.change.version, e.change.version)
	case e.change.value == nil && (src.Deleted || src.recordVersion == 0): // a deletion, but no record of a value
		tombstoneGone, err = e.tombstoneMayBeRemoved(ctx, e.change)
	}
	if tombstoneGone || err != nil {
		return false, err
	}

	previous := src.record
	src.state = previous.afterWrite(e.source.id, e.change.value, e.change.version, timestamp)
	src.notePut(&previous, e.source.id, e.change.expiry, false /* kept */)
	if e.change.expired {
		src.noteExpiry(&previous, e.source.clusterHandle)
	}

	_, err = e.source.compareAndSwap(ctx, e.key, src, src.state, e.change)
	return err == nil, err
}

// targetMatches reports whether the target's key agrees with its metadata r: by value in a full
// comparison, by existence for a feed's change, as comparisons miss keys that both clusters lack.
func (e *exchange) targetMatches(ctx context.Context, r *record) (bool, error) {
	db, key := e.source.peer.db, []byte(e.key.name)
	if e.change.fromFeed {
		exists, err := db.WithContext(ctx).Has(key, nil)
		return err == nil && exists != r.Deleted, err
	}
	value, version, err := readValue(ctx, db, key)
	return err == nil && r.describes(value, version), err
}

const maxOwnWrites = 1 << 16 // bounds ownWrites; a forgotten entry costs only three reads

// noteOwnWrite records that the link has copied the peer's state to c, to skip it in the feed.
func (c *linkedCluster) noteOwnWrite(key keyOrGroup, version uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ownWrites == nil || len(c.ownWrites) >= maxOwnWrites {
		c.ownWrites = map[keyOrGroup]uint64{}
	}
	c.ownWrites[key] = version
	c.lastOwnWrite = max(c.lastOwnWrite, version)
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
