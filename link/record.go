package link

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// held is what a cluster has, with what is needed to replace it.
type storedState struct {
	state
	version uint64 // of the key, 0 if it does not exist; not used for groups
	stored  uint64 // of the record, 0 if there is none
	encoded []byte // the record

	forgotten   bool // the cluster once had it, and does not remember that it was deleted
	overwritten bool // a user has changed the key since, so it can be recorded and copied, but not replaced
	canWait     bool // see change.canWait
}

// unknown reports whether the cluster has never had anything there, as far as it remembers.
func (h *storedState) unknown() bool { return h.value == nil && h.stored == 0 }

// described returns the version of what the record describes.
func (h *storedState) described() uint64 {
	if h.Version != 0 {
		return h.Version
	}
	return h.stored
}

// gone returns the version of the latest deletion that a link has made.
func (h *storedState) gone() uint64 {
	if h.Deleted && h.Version == 0 {
		return h.stored
	}
	return h.Gone
}

// recorded reports whether the record is that of what the cluster has. If it is not, somebody else than a link
// has written there. c is the latest change that a watch has returned, or nil.
func (h *storedState) recorded(c *change) bool {
	switch exists := h.value != nil; {
	case h.Deleted == exists:
		return false
	case exists:
		return h.described() >= h.version && bytes.Equal(h.Sum, hashOf(h.value))
	}
	return c == nil || c.compared || !c.deleted || c.version <= h.described()
}

// change is what a watch has returned for a unit.
type change struct {
	version  uint64
	time     time.Time
	value    []byte // of a single key, nil if it was deleted
	deleted  bool
	deletion *change // the latest deletion up to here
	replaces bool    // an earlier change of the unit in the same batch
	compared bool    // no watch has returned it, or as a part of a copy: when it was written is not known exactly
	recent   bool    // it was written a moment ago
	backlog  bool    // see backlog.CatchUp
}

// canWait reports whether what links write for the change lets others go first: it is a part of a copy of everything, or
// of a backlog.
func (c *change) canWait() bool { return c != nil && (c.compared || c.backlog) && !c.recent }

// isLatest reports whether nothing was written after the change, as far as that can be seen.
func (c *change) isLatest(h *storedState) bool {
	if h.value == nil {
		return c.deleted
	}
	return c.version >= h.version
}

// errNotReceived means that somebody has written what the watch has not returned yet.
var errNotReceived = errors.New("a later change is on its way")

func recordKey(u unit) []byte { return slices.Concat([]byte(recordPrefix), u.id()) }

// load returns what the cluster has. If somebody else than a link has written it, load stores its record first:
// from then on the write's time is fixed. It is that of c, which may be nil. If c is not the latest change, the
// error is errNotReceived. A comparison does not wait for a hot key: it can get an overwritten value.
func (s *site) load(ctx context.Context, u unit, c *change) (storedState, error) {
	for {
		h, err := s.read(ctx, u)
		h.canWait = c.canWait()
		if err != nil || h.unknown() || h.recorded(c) {
			return h, err
		}
		_, err = s.sign(ctx, u, h, c)
		if errors.Is(err, skiff.ErrConflict) && c.compared && !u.group && h.version > max(h.described(), h.Gone, h.Writes[s.id]) {
			h.overwritten = true // the value is newer than the record, so it is a user's
			if h.state, err = s.sign(ctx, u, h, c); err == nil {
				return h, nil
			}
		}
		if err != nil && !errors.Is(err, skiff.ErrConflict) {
			return h, err
		} // read it again
	}
}

// sign stores the record of what somebody else than a link has written, and returns the state with it.
func (s *site) sign(ctx context.Context, u unit, h storedState, c *change) (state, error) {
	version, at, err := s.timeOf(ctx, &h, c)
	if err == nil && u.group && c.compared && h.value != nil {
		version, err = s.commitIndex(ctx) // the latest change may be a deletion, and the other cluster may have seen the versions of all keys left
	}
	if err != nil {
		return state{}, err
	}
	next := state{value: h.value, record: record{
		Writes:  h.Writes.with(s.id, max(version, h.Writes[s.id]+1)),
		Time:    max(at, h.Time+1),
		Deleted: h.value == nil, Sum: hashOf(h.value), Version: version,
	}}
	h.canWait = c.canWait()
	_, err = s.store(ctx, u, h, next)
	return next, err
}

// timeOf returns the version and the time, in microseconds since 1970, of what somebody has written.
func (s *site) timeOf(ctx context.Context, h *storedState, c *change) (version uint64, at int64, err error) {
	switch {
	case c == nil, !c.compared && !c.isLatest(h):
		return 0, 0, errNotReceived
	case !c.compared:
		return c.version, s.timestamp(c.time), nil
	case h.value == nil:
		version, err = s.commitIndex(ctx)
		if c.recent {
			return version, time.Now().UnixMicro(), err
		}
		return version, h.Time, err // deleted at an unknown time: what was written elsewhere meanwhile counts more
	}
	written, err := s.db.TimeOf(ctx, h.version)
	if errors.Is(err, leveldb.ErrNotFound) {
		return h.version, 0, nil // longer ago than anybody remembers
	}
	return h.version, s.timestamp(written), err
}

// read returns the value and the record. The value is nil if there is none.
func (s *site) read(ctx context.Context, u unit) (h storedState, err error) {
	value, version, err := s.readValue(ctx, u)
	if err == nil {
		h, err = s.readRecord(ctx, u)
	}
	h.value, h.version = value, version
	return h, err
}

func (s *site) readValue(ctx context.Context, u unit) (value []byte, version uint64, err error) {
	if !u.group {
		value, version, err = s.db.GetVersioned(ctx, []byte(u.name))
		if errors.Is(err, leveldb.ErrNotFound) {
			return nil, 0, nil
		}
		return append([]byte{}, value...), version, err // not nil
	}
	value, err = encodePairs(s.db.WithContext(ctx).NewIterator(util.BytesPrefix([]byte(u.name)), nil))
	if err != nil {
		return nil, 0, err
	}
	malformed := decodePairs(value, func(key, _ []byte) {
		_, v, getErr := s.db.GetVersioned(ctx, key)
		version = max(version, v) // if the key was deleted meanwhile, the write will find that
		if !errors.Is(getErr, leveldb.ErrNotFound) {
			err = errors.Join(err, getErr)
		}
	})
	return value, version, errors.Join(malformed, err)
}

// readRecord returns the record only.
func (s *site) readRecord(ctx context.Context, u unit) (h storedState, err error) {
	h.encoded, h.stored, err = s.meta.GetVersioned(ctx, recordKey(u))
	if errors.Is(err, leveldb.ErrNotFound) {
		return storedState{}, nil
	}
	if err == nil {
		h.record, err = decodeRecord(h.encoded)
	}
	return h, err
}

// store replaces what load has returned, on condition that nothing has changed; otherwise the error is
// skiff.ErrConflict, or a refusedError. It returns the version of the write, 0 for a group.
func (s *site) store(ctx context.Context, u unit, h storedState, next state) (uint64, error) {
	version, err := s.tryStore(ctx, u, h, next)
	return version, s.asRefusal(err)
}

func (s *site) tryStore(ctx context.Context, u unit, h storedState, next state) (uint64, error) {
	next.Gone = h.gone()
	unchanged := h.value != nil && !next.Deleted && bytes.Equal(h.value, next.value)
	if unchanged { // it keeps its version
		next.Version = max(next.Version, h.version)
	}
	encoded, err := next.encode()
	if err != nil {
		return 0, err
	}
	db := s.db
	if h.canWait {
		db = db.InBackground()
	}
	own := new(leveldb.Batch)
	own.Put(recordKey(u), encoded)
	if next.Deleted {
		own.Put(timeKey(tombstonePrefix, time.Now(), u.id()), []byte(u.name[:min(len(u.name), maxPlainID)]))
	}
	if u.group {
		return 0, storeGroup(ctx, db, u, h, next, own)
	}
	recordUnchanged := skiff.IfVersion(recordKey(u), h.stored)
	if h.overwritten {
		return s.meta.WriteIf(ctx, own, recordUnchanged)
	}
	data, key := new(leveldb.Batch), []byte(u.name)
	switch {
	case next.Deleted && h.version != 0:
		data.Delete(key)
	case !next.Deleted && !unchanged:
		data.Put(key, next.value)
	}
	return db.WriteIf(ctx, data, skiff.IfVersion(key, h.version), s.meta.Also(own, recordUnchanged))
}

// errChanged means that a group has changed since it was read.
var errChanged = errors.New("changed since it was read")

// storeGroup is store for a group. A transaction fails if a key is added meanwhile, too.
func storeGroup(ctx context.Context, db *skiff.DB, u unit, h storedState, next state, own *leveldb.Batch) error {
	data := new(leveldb.Batch)
	if !bytes.Equal(h.value, next.value) {
		err := errors.Join(decodePairs(h.value, func(key, _ []byte) { data.Delete(key) }), decodePairs(next.value, data.Put))
		if err != nil {
			return err
		}
	}
	err := db.Update(ctx, func(tx *skiff.Tx) error {
		now, err := encodePairs(tx.NewIterator(util.BytesPrefix([]byte(u.name))))
		if err != nil {
			return err
		}
		encoded, err := tx.Extension(extension).Get(recordKey(u))
		if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
			return err
		}
		if !bytes.Equal(now, h.value) || !bytes.Equal(encoded, h.encoded) {
			return errChanged
		}
		return errors.Join(replay(data, tx), replay(own, tx.Extension(extension)))
	})
	if errors.Is(err, errChanged) {
		return skiff.ErrConflict
	}
	return err
}

// replay applies a batch in a transaction.
func replay(b *leveldb.Batch, tx *skiff.Tx) error {
	r := replayer{tx: tx}
	return errors.Join(b.Replay(&r), r.err)
}

type replayer struct {
	tx  *skiff.Tx
	err error
}

func (r *replayer) Put(key, value []byte) { r.err = errors.Join(r.err, r.tx.Put(key, value)) }
func (r *replayer) Delete(key []byte)     { r.err = errors.Join(r.err, r.tx.Delete(key)) }
