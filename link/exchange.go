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
	source          *linkedCluster
	key             keyOrGroup
	change          *keyChange
	snapshots       map[*linkedCluster]*skiff.Snapshot // of the batch; they serve the first read of each cluster
	lastLoggedLoser record                             // the last loser written to the conflict log; a retry does not log it again
}

// run stamps the source's state, merges it into the target, and writes the result back. A nil error
// means that the target has merged the change. bothMerged is false if the source changed before the
// write-back; the source's feed then reports that change, which causes another exchange.
func (e *exchange) run(ctx context.Context) (bothMerged bool, err error) {
	var delivered *storedState // the source state that the target has merged
	for range maxAttempts {
		src, err := e.readState(ctx, e.source)
		if err != nil || delivered != nil && (src.valueVersion != delivered.valueVersion || !bytes.Equal(src.value, delivered.value)) {
			return false, err
		}
		var merged state
		if err = e.recordSourceWrite(ctx, &src); err == nil {
			merged, err = e.mergeIntoTarget(ctx, &src)
		}
		if err == nil {
			delivered = &src
			// Write back. isCopy is true, because the target already has the merged state.
			err = e.store(ctx, e.source, &src, merged, true)
		}
		if !errors.Is(err, skiff.ErrConflict) {
			return err == nil, err
		}
	}
	return false, errHotKey
}

// readState reads the unit from s: the first time from the batch's snapshot, later from a new one.
func (e *exchange) readState(ctx context.Context, cluster *linkedCluster) (storedState, error) {
	if shared := e.snapshots[cluster]; shared != nil {
		delete(e.snapshots, cluster)
		if stored, err := cluster.readKeyOrGroup(ctx, shared, e.key, e.options.Prefix); !isViewLost(err) {
			return stored, err
		}
	}
	for {
		snapshot, err := cluster.db.WithContext(ctx).GetSnapshot()
		if err != nil {
			return storedState{}, err
		}
		stored, err := cluster.readKeyOrGroup(ctx, snapshot, e.key, e.options.Prefix)
		if snapshot.Release(); !isViewLost(err) {
			return stored, err
		}
	}
}

// detectUserWrite detects a user's write that has no record yet, and gives it a dot (its version vector
// entry) and a timestamp, in memory only. c is the unit's latest change from the feed of s, or nil.
func (e *exchange) detectUserWrite(ctx context.Context, cluster *linkedCluster, stored *storedState, change *keyChange) error {
	if stored.mergedWrites != nil || stored.describes(stored.value, stored.valueVersion) {
		// Only the feed shows that an absent unit was put and deleted since its record.
		if stored.value != nil || change == nil || change.version <= stored.Version {
			return nil
		}
		if gone, err := e.tombstoneMayBeRemoved(ctx, change); gone || err != nil {
			return err
		}
	}
	dot := stored.valueVersion
	if e.key.isGroup || stored.value == nil {
		dot = stored.snapshotVersion // the last change may be a deletion, which leaves no version
	}
	timestamp, err := e.timestampOf(ctx, cluster, e.key, stored.valueVersion, dot)
	if change != nil {
		timestamp = max(timestamp, cluster.timestamp(change.time))
	}
	stored.state, stored.mergedWrites, stored.unrecorded = stored.afterWrite(cluster.id, stored.value, dot, timestamp), nil, true
	return err
}

// tombstoneMayBeRemoved reports whether the source may have had a tombstone for c, and removed it. c
// may then be another link's write, which must not be stamped as a new deletion.
func (e *exchange) tombstoneMayBeRemoved(ctx context.Context, change *keyChange) (bool, error) {
	source, knowledge := e.source, versionMatrix{}
	if time.Since(time.UnixMicro(source.timestamp(change.time))) >= e.options.KeepDeletions {
		return true, nil
	}
	_, err := readJSON(ctx, source.meta, knowledgeKey(e.options.Prefix), &knowledge)
	return knowledge[source.peer.id][source.id] >= change.version, err
}

// recordSourceWrite stamps src: if src is a user's write that the source's record lacks, it stores a new
// record. Users' writes cannot fail that. After [skiff.ErrConflict], read the source again.
func (e *exchange) recordSourceWrite(ctx context.Context, src *storedState) error {
	source := e.source
	if err := e.detectUserWrite(ctx, source, src, e.change); err != nil {
		return err
	}
	if !e.key.isGroup && src.overwroteDeletion(e.change.deletion) {
		return e.restoreDeletion(ctx, src)
	}
	if !src.unrecorded {
		return nil
	}
	src.unrecorded = false
	version, err := source.compareAndSwap(ctx, e.key, src, src.state, e.change)
	if !errors.Is(err, skiff.ErrConflict) {
		src.recordVersion = version
		return err
	}
	other, version, err := readRecord(ctx, source.meta, recordKey(e.key))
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
	source, deletion := e.source, e.change.deletion
	if gone, err := e.tombstoneMayBeRemoved(ctx, deletion); gone || err != nil {
		return err
	}
	result, err := e.mergeAndLog(ctx, src.state, new(record).afterWrite(source.id, nil, deletion.version, source.timestamp(deletion.time)))
	if err == nil {
		err = e.store(ctx, source, src, result.state, false /* isCopy */)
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
			err = e.detectUserWrite(ctx, target, &dst, nil)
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
		if result.combined && !e.key.isGroup && result.value != nil && bytes.Equal(mergeCRDTs(src.value, dst.value), result.value) {
			if err := target.storeOffer(ctx, e.key, src.state); err != nil {
				return state{}, err
			}
			e.change.offeredTo = target.clusterHandle
		}
	}
	return state{}, errHotKey
}

// mergeAndLog merges two states with the link's resolver, and logs the loser before it is replaced.
func (e *exchange) mergeAndLog(ctx context.Context, first, second state) (mergeResult, error) {
	result, err := merge(first, second, func(a, b Version) (Version, error) {
		return e.resolve(ctx, Conflict{[]byte(e.key.name), e.key.isGroup, a, b})
	})
	lost := slices.DeleteFunc(result.lost, func(s state) bool { return compareRecords(&s.record, &e.lastLoggedLoser) == identical })
	if err != nil || len(lost) == 0 {
		return result, err
	}
	e.lastLoggedLoser = lost[0].record
	return result, e.logConflict(ctx, e.key, lost, result.state)
}

// store writes next to s unless s has it. isCopy means that the peer of s has stored exactly next.
// Only then may the link skip this write in the feed of s.
func (e *exchange) store(ctx context.Context, cluster *linkedCluster, old *storedState, next state, isCopy bool) error {
	if has := old.alreadyIncludes(&next); has && e.change.offeredTo == cluster.clusterHandle { // another exchange was faster
		return cluster.meta.WithContext(ctx).Delete(offerKey(e.key.id()), nil)
	} else if has {
		return nil
	}
	version, err := cluster.compareAndSwap(ctx, e.key, old, next, e.change)
	if err == nil && isCopy && !e.key.isGroup && !old.keepsValue(&next) {
		cluster.noteOwnWrite(e.key, version)
	}
	return err
}
