package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// maxAttempts is how often merging a key may lose its compare-and-swap to users. A hot counter can
// need four: find the conflict, store an [offer], lose to the Add that takes it, change the record.
const maxAttempts = 4

var errHotKey = errors.New("the key is written too often to be merged")

// exchange merges one key or group from a source cluster into its peer, the target, and writes the
// result back. docs/internals/links.md has the rules, and the reasons why they converge.
type exchange struct {
	*link
	source          *linkedCluster
	key             keyOrGroup
	change          *keyChange
	snapshots       map[*linkedCluster]*skiff.Snapshot // shared by the batch; used for the first read of each cluster
	lastLoggedLoser record                             // so that a retry does not add it to the conflict log again
}

// run merges the source's state into the target, and writes the result back. A nil error means that
// the target has merged the change. bothMerged is false if the source changed before the
// write-back; the source's feed then reports that change, which causes another exchange.
func (e *exchange) run(ctx context.Context) (bothMerged bool, err error) {
	var delivered *storedState // the source state that the target has merged
	for range maxAttempts {
		src, err := e.readState(ctx, e.source)
		sourceChanged := delivered != nil &&
			(src.valueVersion != delivered.valueVersion || !bytes.Equal(src.value, delivered.value))
		if err != nil || sourceChanged {
			return false, err
		}
		if src.snapshotVersion < e.change.version { // the source has lost the change, and not deleted the key
			return false, handleRollback(ctx, e.source.clusterHandle)
		}

		var merged state
		if err = e.recordSourceWrite(ctx, &src); err == nil {
			merged, err = e.mergeIntoTarget(ctx, &src)
		}
		if err == nil {
			delivered = &src
			err = e.store(ctx, e.source, &src, merged, true /* peerHasIt */)
		}
		if !errors.Is(err, skiff.ErrConflict) {
			return err == nil, err
		}
	}
	return false, errHotKey
}

// readState reads the key: the first time from the batch's snapshot, later from a new one.
func (e *exchange) readState(ctx context.Context, cluster *linkedCluster) (storedState, error) {
	if shared := e.snapshots[cluster]; shared != nil {
		delete(e.snapshots, cluster)
		if stored, err := cluster.readKeyOrGroup(ctx, shared, e.key, e.options.Prefix); !reopen.MayHelp(err) {
			return stored, err
		}
	}

	for {
		snapshot, err := cluster.db.WithContext(ctx).GetSnapshot()
		if err != nil {
			return storedState{}, err
		}
		stored, err := cluster.readKeyOrGroup(ctx, snapshot, e.key, e.options.Prefix)
		snapshot.Release()
		if !reopen.MayHelp(err) {
			return stored, err
		}
	}
}

// detectUserWrite adds a user's write to stored, in memory only, if the key's record (its version
// vector and value hash) lacks that write. change is from the cluster's feed, or nil.
func (e *exchange) detectUserWrite(
	ctx context.Context, cluster *linkedCluster, stored *storedState, change *keyChange,
) error {
	noValueOrRecord := stored.mergedWrites != nil
	if noValueOrRecord || stored.describes(stored.value, stored.valueVersion) {
		// Only the feed shows that an absent key was put and deleted since its record.
		deletedSinceRecord := stored.value == nil && change != nil && change.version > stored.Version
		if !deletedSinceRecord {
			return nil
		}
		if removed, err := e.tombstoneMayBeRemoved(ctx, change); removed || err != nil {
			return err
		}
	}

	if err := e.checkGroup(cluster, stored); err != nil {
		return err
	}

	writeVersion := stored.valueVersion
	if e.key.isGroup || stored.value == nil {
		writeVersion = stored.snapshotVersion // the last change may be a deletion, which leaves no version
	}
	timestamp, err := e.timestampOf(ctx, cluster, e.key, stored.valueVersion, writeVersion)
	if change != nil {
		timestamp = max(timestamp, cluster.timestamp(change.time))
	}

	next := stored.afterWrite(cluster.id, stored.value, writeVersion, timestamp)
	switch {
	case e.key.isGroup:
	case stored.value != nil:
		kept, err := cluster.hasKeptLease(ctx, e.key, stored)
		if err != nil {
			return err
		}
		next.notePut(&stored.record, cluster.id, stored.valueExpiry, kept)
	case cluster.hasExpired(e.key, stored, change):
		next.noteExpiry(&stored.record, cluster.clusterHandle)
	}

	stored.state = next
	stored.mergedWrites = nil
	stored.unrecorded = true
	return err
}

// tombstoneMayBeRemoved reports whether the source may have had a tombstone for a deletion, and has
// cleaned it up. The deletion may then be another link's write, and must not count as a user's.
func (e *exchange) tombstoneMayBeRemoved(ctx context.Context, deletion *keyChange) (bool, error) {
	if time.Since(time.UnixMicro(e.source.timestamp(deletion.time))) >= e.options.KeepDeletions {
		return true, nil // 0.19.0 and earlier removed it without raiseForgotten
	}

	var forgotten uint64
	_, err := readJSON(ctx, e.source.meta, forgottenKey(e.options.Prefix), &forgotten)
	if err != nil || forgotten >= deletion.version {
		return true, err
	}

	var knowledge versionMatrix // [x][y] is the version up to which x has merged y's writes
	_, err = readJSON(ctx, e.source.meta, knowledgeKey(e.options.Prefix), &knowledge)
	return knowledge[e.source.peer.id][e.source.id] >= deletion.version, err // the peer has merged it
}

// recordSourceWrite stores a new record (version vector) in the source, if src is a user's write
// without one. Only other links can conflict; after [skiff.ErrConflict], read the source again.
func (e *exchange) recordSourceWrite(ctx context.Context, src *storedState) error {
	if err := e.detectUserWrite(ctx, e.source, src, e.change); err != nil {
		return err
	}
	if !e.key.isGroup && src.overwroteDeletion(e.change.deletion) {
		return e.restoreDeletion(ctx, src)
	}

	if !src.unrecorded {
		return nil
	}

	src.unrecorded = false
	version, err := e.source.compareAndSwap(ctx, e.key, src, src.state, e.change)
	if !errors.Is(err, skiff.ErrConflict) {
		src.recordVersion = version
		return err
	}

	other, version, err := readRecord(ctx, e.source.meta, recordKey(e.key)) // another link was faster
	if err != nil || !other.Writes.includes(src.Writes) {
		return cmp.Or(err, skiff.ErrConflict)
	}
	if other.sameValue(&src.record) { // adopt its record, so that one write has one version vector entry
		src.record, src.recordVersion = other, version
	}
	src.Time = min(src.Time, other.Time) // the other link has another clock, and its record supersedes src
	return nil
}

// restoreDeletion merges a user's deletion, which a link has overwritten, back into the source.
func (e *exchange) restoreDeletion(ctx context.Context, src *storedState) error {
	deletion := e.change.deletion
	if removed, err := e.tombstoneMayBeRemoved(ctx, deletion); removed || err != nil {
		return err
	}

	deleted := new(record).afterWrite(e.source.id, nil /* value */, deletion.version, e.source.timestamp(deletion.time))
	if deletion.expired {
		deleted.noteExpiry(new(record), e.source.clusterHandle)
	}

	result, err := e.mergeAndLog(ctx, src.state, deleted)
	if err == nil {
		err = e.store(ctx, e.source, src, result.state, false /* peerHasIt */)
	}
	return cmp.Or(err, skiff.ErrConflict) // makes the caller read the source again
}

// mergeIntoTarget merges src into the target, and returns the target's new state. Retries reread
// only the target, because a frequently written source would invalidate each attempt.
func (e *exchange) mergeIntoTarget(ctx context.Context, src *storedState) (state, error) {
	target := e.source.peer
	for attempt, lostToUsers := 0, 0; attempt < 3*maxAttempts && lostToUsers < maxAttempts; attempt++ {
		dst, err := e.readState(ctx, target)
		if err == nil {
			err = e.detectUserWrite(ctx, target, &dst, nil /* change */)
		}
		if err == nil {
			err = cmp.Or(e.protectOriginal(ctx, target, &dst, src), e.protectOriginal(ctx, e.source, src, &dst))
		}
		if err != nil {
			return state{}, err
		}

		src.original, dst.original = e.source.isOrigin(&src.record), target.isOrigin(&dst.record)
		result, err := e.mergeAndLog(ctx, src.mergeInput(&dst), dst.mergeInput(src))
		if err == nil {
			sourceHasIt := compareRecords(&result.record, &src.record) == identical
			err = e.store(ctx, target, &dst, result.state, sourceHasIt)
		}
		if !errors.Is(err, skiff.ErrConflict) {
			return result.state, err
		}
		if dst.keepsValue(&result.state) {
			continue // only the record was compared, so it lost to another link, not to a user
		}

		lostToUsers++
		isCRDTMerge := result.combined && !e.key.isGroup && result.value != nil &&
			bytes.Equal(mergeCRDTs(src.value, dst.value), result.value)
		if isCRDTMerge { // let the target's next writer merge it, see type offer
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
		return e.resolve(ctx, Conflict{Key: []byte(e.key.name), Group: e.key.isGroup, A: a, B: b})
	})

	lost := slices.DeleteFunc(result.lost, func(s state) bool {
		return compareRecords(&s.record, &e.lastLoggedLoser) == identical
	})
	if err != nil || len(lost) == 0 {
		return result, err
	}

	e.lastLoggedLoser = lost[0].record
	return result, e.logConflict(ctx, e.key, lost, result.state)
}

// store replaces old by next in a cluster, unless that adds nothing. peerHasIt means that the other
// cluster has stored exactly next. Only then may the link skip this write in the cluster's feed.
func (e *exchange) store(
	ctx context.Context, cluster *linkedCluster, old *storedState, next state, peerHasIt bool,
) error {
	if old.alreadyIncludes(&next) {
		if e.change.offeredTo == cluster.clusterHandle { // another exchange was faster: drop our offer
			return cluster.meta.WithContext(ctx).Delete(offerKey(e.key.id()), nil)
		}
		return nil
	}

	version, err := cluster.compareAndSwap(ctx, e.key, old, next, e.change)
	if err == nil && peerHasIt && !e.key.isGroup && !old.keepsValue(&next) {
		cluster.noteOwnWrite(e.key, version)
	}
	return err
}
