package link

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// storedState is a key or group as read from one cluster, with what a compare-and-swap needs.
type storedState struct {
	state
	siteID           string            // id of the cluster
	snapshotVersion  uint64            // 0 if only the record was read
	valueVersion     uint64            // of the key, or the greatest in a group; 0 if absent
	valueExpiry      skiff.Expiry      // of the key, or a known one in a group; only if read from a snapshot
	newestKey        []byte            // the key that has valueVersion; nil if absent
	memberConditions []skiff.Condition // hold while the keys of a group keep their versions
	recordVersion    uint64            // 0 if there is no record
	mergedWrites     versionVector     // by the cluster, for all keys; nil if this key has a value or record
	unrecorded       bool              // state is a user's write whose record is not stored yet
}

// reader is a [skiff.DB] or a [skiff.Snapshot].
type reader interface {
	GetVersioned(ctx context.Context, key []byte) (value []byte, version uint64, err error)
}

func readValue(ctx context.Context, from reader, key []byte) ([]byte, uint64, error) {
	value, version, err := from.GetVersioned(ctx, key)
	if err == nil && value == nil {
		value = []byte{} // nil is reserved for an absent key
	}
	return value, version, ignore(err, leveldb.ErrNotFound)
}

func recordKey(key keyOrGroup) []byte { return slices.Concat([]byte(recordPrefix), key.id()) }

func readRecord(ctx context.Context, meta reader, key []byte) (r record, version uint64, err error) {
	version, err = readJSON(ctx, meta, key, &r)
	if r.Version == 0 { // a link wrote key and record together, or there is no record
		r.Version = version
		if r.Deleted {
			r.Gone = version // Gone is the version of the latest deletion by a link
		}
	}
	return r, version, err
}

func (c *clusterHandle) readKeyOrGroup(
	ctx context.Context, snapshot *skiff.Snapshot, key keyOrGroup, linkPrefix []byte,
) (storedState, error) {
	stored, meta := storedState{siteID: c.id}, snapshot.Extension(extension)
	var parallel errgroup.Group
	parallel.Go(func() (err error) {
		stored.record, stored.recordVersion, err = readRecord(ctx, meta, recordKey(key))
		return err
	})
	err := stored.readValue(ctx, snapshot, key)
	if err = errors.Join(err, parallel.Wait()); err == nil {
		stored.snapshotVersion, err = snapshot.Version()
	}

	if err == nil && stored.value == nil && stored.recordVersion == 0 {
		var knowledge versionMatrix // tells "deleted, tombstone removed" from "never received"
		_, err = readJSON(ctx, meta, knowledgeKey(linkPrefix), &knowledge)
		// the snapshot lacks the cluster's later writes
		stored.mergedWrites = knowledge[c.id].with(c.id, stored.snapshotVersion)
	}
	return stored, err
}

func (stored *storedState) readValue(ctx context.Context, from *skiff.Snapshot, key keyOrGroup) error {
	if !key.isGroup {
		only := &util.Range{Start: []byte(key.name), Limit: []byte(key.name + "\x00")}
		for found, err := range from.ScanVersioned(ctx, only) { // unlike a get, it reports the expiry
			stored.value, stored.valueVersion, stored.valueExpiry = found.Value, found.Version, found.Expiry
			stored.newestKey = found.Key
			return err
		}
		return nil
	}

	for member, err := range from.ScanVersioned(ctx, util.BytesPrefix([]byte(key.name))) {
		if err != nil {
			return err
		}
		stored.value = appendPair(stored.value, member.Key, member.Value)
		if member.Expiry != skiff.ExpiryNone && member.Expiry != skiff.ExpiryUnknown {
			stored.valueExpiry = member.Expiry
		}
		if member.Version > stored.valueVersion {
			stored.valueVersion, stored.newestKey = member.Version, bytes.Clone(member.Key)
		}
		stored.memberConditions = append(stored.memberConditions, skiff.IfVersion(member.Key, member.Version))
	}
	return nil
}

// compareAndSwap replaces the value and record old by next. It returns the version of the write, or
// 0 if it changed a group. The error is [skiff.ErrConflict] if the swap lost, or a refusedError.
//
// If old is from a snapshot and its value stays, only the record must be unchanged. The merge then
// counts as made at the snapshot, and whatever users have written since then follows it. But its newest
// key must still exist: after a rollback, a record without that key would look like a user's deletion.
func (c *clusterHandle) compareAndSwap(
	ctx context.Context, key keyOrGroup, old *storedState, next state, change *keyChange,
) (version uint64, err error) {
	keepsValue := old.keepsValue(&next)
	next.Version, next.Gone = 0, old.Gone // Version 0 stands for the version of this write
	if keepsValue {
		next.Version = max(old.Version, noVersion) // the key is not written, so avoid 0
	}
	if !next.Deleted {
		next.Released = old.Released && old.lifetime == next.lifetime
	}

	data, meta := new(leveldb.Batch), new(leveldb.Batch)
	if err := putJSONInBatch(meta, recordKey(key), &next.record); err != nil {
		return 0, err
	}

	db := c.db
	if change.lowPriority {
		db = db.InBackground()
	}

	if next.Deleted { // index the tombstone, for cleanTombstones
		meta.Put(timeKey(tombstonePrefix, time.Now(), key.id()), []byte(key.name[:min(len(key.name), maxUnhashedName)]))
	}
	if change.offeredTo == c {
		meta.Delete(offerKey(key.id()))
	}

	sameRecord := skiff.IfVersion(recordKey(key), old.recordVersion)
	conditions := []skiff.Condition{c.meta.Also(meta, sameRecord), skiff.IfVersion([]byte(key.name), old.valueVersion)}
	switch {
	case keepsValue && old.newestKey != nil && !change.isRetry: // a hot key may be deleted during each attempt
		conditions[1] = skiff.IfPresent(old.newestKey)
	case keepsValue && old.snapshotVersion != 0:
		conditions = conditions[:1] // check only the record
	case key.isGroup:
		db = db.While(db.Also(nil, old.memberConditions...)).While(c.meta.Also(nil, sameRecord))
		return 0, c.asRefusal(writeGroup(db.WithContext(ctx), key, old.value, next.value, meta))
	case keepsValue: // check the key too, but do not write it
	case next.Deleted:
		data.Delete([]byte(key.name))
	case next.Expiry != skiff.ExpiryNone:
		version, err = c.putExpiring(ctx, db, key.name, old, &next, conditions)
		return version, c.asRefusal(err)
	default:
		data.Put([]byte(key.name), next.value)
	}

	version, err = db.WriteIf(ctx, data, conditions...)
	return version, c.asRefusal(err)
}

// writeGroup swaps a group's keys from old to next (both from encodePairs), and writes meta. The
// conditions of db (see DB.While) detect rewritten keys, and the transaction detects added ones.
func writeGroup(db *skiff.DB, group keyOrGroup, old, next []byte, meta *leveldb.Batch) error {
	data := new(leveldb.Batch)
	if err := errors.Join(
		forEachPair(old, func(key, _ []byte) { data.Delete(key) }),
		forEachPair(next, data.Put),
	); err != nil {
		return err
	}

	tr, err := db.OpenTransaction()
	if err != nil {
		return err
	}
	defer tr.Discard()

	current, err := encodePairs(tr.NewIterator(util.BytesPrefix([]byte(group.name)), nil))
	if reopen.MayHelp(err) || err == nil && !bytes.Equal(current, old) {
		return skiff.ErrConflict
	}

	if err := errors.Join(err, tr.Write(data, nil), tr.Extension(extension).Write(meta, nil)); err != nil {
		return err
	}
	if err = tr.Commit(); errors.Is(err, skiff.ErrConditionEnded) || reopen.MayHelp(err) {
		return skiff.ErrConflict
	}
	return err
}
