package link

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
)

// storedState is a key or group as read from one cluster, with what a compare-and-swap needs.
type storedState struct {
	state
	site             string            // id of the cluster
	index            uint64            // version of the snapshot; 0 if only the record was read
	version          uint64            // of the key, or the greatest in a group; 0 if absent
	memberConditions []skiff.Condition // hold while the keys of a group keep their versions
	recordVersion    uint64            // 0 if there is no record
	seen             versionVector     // all writes that the cluster has merged; nil if it has a value or record
	unstamped        bool              // state is a user's write whose record is not stored yet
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

func recordKey(u unit) []byte { return slices.Concat([]byte(recordPrefix), u.id()) }

// readRecord reads a record, and replaces a Version of 0 by the version that it stands for.
func readRecord(ctx context.Context, meta reader, key []byte) (r record, version uint64, err error) {
	version, err = readJSON(ctx, meta, key, &r)
	if r.Version == 0 {
		r.Version = version
		if r.Deleted {
			r.Gone = version
		}
	}
	return r, version, err
}

// readUnit reads a unit's value, version and record from one snapshot.
func (s *site) readUnit(ctx context.Context, from *skiff.Snapshot, u unit, prefix []byte) (storedState, error) {
	h, meta := storedState{site: s.id}, from.Extension(extension)
	var parallel errgroup.Group
	parallel.Go(func() (err error) {
		h.record, h.recordVersion, err = readRecord(ctx, meta, recordKey(u))
		return err
	})
	err := h.readValue(ctx, from, u)
	if err = errors.Join(err, parallel.Wait()); err == nil {
		h.index, err = from.Version()
	}
	if err == nil && h.value == nil && h.recordVersion == 0 {
		var known versionMatrix
		_, err = readJSON(ctx, meta, knowledgeKey(prefix), &known)
		h.seen = known[s.id].with(s.id, h.index) // the snapshot lacks the cluster's later writes
	}
	return h, err
}

func (stored *storedState) readValue(ctx context.Context, from *skiff.Snapshot, u unit) (err error) {
	if !u.group {
		stored.value, stored.version, err = readValue(ctx, from, []byte(u.name))
		return err
	}
	for member, err := range from.ScanVersioned(ctx, util.BytesPrefix([]byte(u.name))) {
		if err != nil {
			return err
		}
		stored.value, stored.version = appendPair(stored.value, member.Key, member.Value), max(stored.version, member.Version)
		stored.memberConditions = append(stored.memberConditions, skiff.IfVersion(member.Key, member.Version))
	}
	return nil
}

// writeUnit replaces old by next with a compare-and-swap, and returns the version of the write, or
// 0 if it changed a group. The error is [skiff.ErrConflict] if the swap lost, or a refusedError.
//
// If old is from a snapshot and its value stays, only the record must be unchanged. The merge then
// counts as made at the snapshot, and whatever users have written since then follows it.
func (s *site) writeUnit(ctx context.Context, u unit, old *storedState, next state, c *change) (version uint64, err error) {
	keepsValue := old.keepsValue(&next)
	next.Version, next.Gone = 0, old.Gone
	if keepsValue {
		next.Version = max(old.Version, noVersion)
	}
	encoded, err := json.Marshal(&next.record)
	if err != nil {
		return 0, err
	}
	db, data, meta := s.db, new(leveldb.Batch), new(leveldb.Batch)
	if c.lowPriority {
		db = db.InBackground()
	}
	meta.Put(recordKey(u), encoded)
	if next.Deleted {
		meta.Put(timeKey(tombstonePrefix, time.Now(), u.id()), []byte(u.name[:min(len(u.name), maxPlainID)]))
	}
	if c.offeredTo == s {
		meta.Delete(offerKey(u.id()))
	}
	sameRecord := skiff.IfVersion(recordKey(u), old.recordVersion)
	conditions := []skiff.Condition{s.meta.Also(meta, sameRecord), skiff.IfVersion([]byte(u.name), old.version)}
	switch {
	case keepsValue && old.index != 0:
		conditions = conditions[:1] // check only the record
	case u.group:
		db = db.While(db.Also(nil, old.memberConditions...)).While(s.meta.Also(nil, sameRecord))
		return 0, s.asRefusal(writeGroup(db.WithContext(ctx), u, old.value, next.value, meta))
	case keepsValue: // check the key too, but do not write it
	case next.Deleted:
		data.Delete([]byte(u.name))
	default:
		data.Put([]byte(u.name), next.value)
	}
	version, err = db.WriteIf(ctx, data, conditions...)
	return version, s.asRefusal(err)
}

// writeGroup replaces the keys of a group. The conditions of db detect rewritten keys, and the
// transaction detects added ones.
func writeGroup(db *skiff.DB, u unit, old, next []byte, meta *leveldb.Batch) error {
	data := new(leveldb.Batch)
	if err := errors.Join(forEachPair(old, func(key, _ []byte) { data.Delete(key) }), forEachPair(next, data.Put)); err != nil {
		return err
	}
	tr, err := db.OpenTransaction()
	if err != nil {
		return err
	}
	defer tr.Discard()
	current, err := encodePairs(tr.NewIterator(util.BytesPrefix([]byte(u.name)), nil))
	if isViewLost(err) || err == nil && !bytes.Equal(current, old) {
		return skiff.ErrConflict
	}
	if err := errors.Join(err, tr.Write(data, nil), tr.Extension(extension).Write(meta, nil)); err != nil {
		return err
	}
	if err = tr.Commit(); errors.Is(err, skiff.ErrConditionEnded) || isViewLost(err) {
		return skiff.ErrConflict
	}
	return err
}
