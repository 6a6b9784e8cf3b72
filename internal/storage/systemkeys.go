package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// The system keys, which hold the state machine's own records. A prefix is followed by a member's
// address or by a number (see numberedKey).
var (
	keyApplied         = systemKey("applied")   // Position of the last applied entry
	keyCluster         = systemKey("cluster")   // the cluster's id
	keyConfig          = systemKey("config")    // Configuration: the latest membership
	keyMarker          = systemKey("marker")    // Marker: the latest snapshot
	keyLevel           = systemKey("level")     // Level: the feature level
	keyAccess          = systemKey("access")    // the roles and their permissions
	keyTerms           = systemKey("terms")     // History.Ends: the last entry of each earlier term
	keyHistoryHead     = systemKey("reached")   // running hash and latest time of the applied entries
	prefixSessions     = systemKey("session/")  // client sessions, by id
	prefixAdmitted     = systemKey("admitted/") // which process is the member, by address
	prefixLocations    = systemKey("location/") // Locations of members, by address
	keyRecent          = systemKey("recent")    // how far back prefixRecent reaches, see package conflict
	prefixRecent       = systemKey("recent/")   // the keys that a log entry has written, by index
	prefixVersionTimes = systemKey("written/")  // VersionTime: when a version was written, by slot
	keyPrevValueConfig = systemKey("kept")      // PrevValueConfig: the keys that prefixPrevious covers
	prefixPrevious     = systemKey("previous/") // the values that a log entry has overwritten, by index
	prefixNoEffect     = systemKey("noeffect/") // the writes of a log entry that had no effect, by index
)

func systemKey(name string) []byte { return append([]byte{keyspace.System}, name...) }

func sessionKey(id uint64) []byte { return numberedKey(prefixSessions, id) }

// numberedKey returns prefix followed by n in big-endian order, so that such keys sort by number.
func numberedKey(prefix []byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64(append([]byte(nil), prefix...), n)
}

// Position identifies an entry of the Raft log.
type Position struct {
	Index, Term uint64
}

// Configuration is an encoded Raft configuration with its log index.
type Configuration struct {
	Index uint64
	Data  []byte
}

// Level is the cluster's feature level, which determines what the state store and the log may
// contain. Every Skiff version must be able to decode it, even in a store that it does not
// otherwise support. Fields may be added, but never removed.
type Level struct {
	Number uint64
	Since  string // the first version of Skiff that supports it
}

// PrevValueConfig describes for which keys, and since when, the store retains the values that
// writes have overwritten. Watches can request these previous values.
type PrevValueConfig struct {
	Prefixes [][]byte // prefixes of internal keys
	Since    uint64   // previous values exist for the log entries after this index
}

// Location is where a member runs, and whether it is a standby. It is the stored form of
// command.Location.
type Location struct {
	Region, Zone string
	Standby      bool
}

// Marker is all that a Raft snapshot consists of: a record that the state store is durable up to a
// log position. The store may be ahead of its marker, but never behind it.
type Marker struct {
	Position
	// Applied is the store's applied index when the marker was written. It is below Index if the
	// entries in between are no-ops or barriers, which raft does not pass to the state machine.
	Applied       uint64
	Configuration Configuration
}

// Applied returns the position of the last applied entry, or zero if no entry was applied.
func (s *Store) Applied() (Position, error) { return getSystem[Position](s.getSystem, keyApplied) }

// Configuration returns the latest applied Raft configuration, or zero if none was applied.
func (s *Store) Configuration() (Configuration, error) {
	return getSystem[Configuration](s.getSystem, keyConfig)
}

// Marker returns the latest Raft snapshot, or zero if no snapshot was taken. A snapshot is only a
// record of the log position up to which the store is durable.
func (s *Store) Marker() (Marker, error) {
	m, err := getSystem[Marker](s.getSystem, keyMarker)
	if err == nil {
		s.marked.CompareAndSwap(nil, &m.Position)
	}
	return m, err
}

// Marked returns the position of the latest marker without using the disk. It is zero until a marker
// has been read or written.
func (s *Store) Marked() Position { return *cmp.Or(s.marked.Load(), &Position{}) }

// Level returns the feature level, zero if no entry has raised it.
func (s *Store) Level() (Level, error) { return getSystem[Level](s.getSystem, keyLevel) }

// Access returns the encoded table of roles and their permissions, or nil if there is none.
func (s *Store) Access() ([]byte, error) { return s.optionalSystem(keyAccess) }

// ClusterID returns the cluster's id, or nil if it is not set yet.
func (s *Store) ClusterID() ([]byte, error) {
	return s.optionalSystem(keyCluster)
}

// optionalSystem returns the value of a system key, or nil if the key does not exist.
func (s *Store) optionalSystem(key []byte) ([]byte, error) {
	value, err := s.getSystem(key)
	if errors.Is(err, leveldb.ErrNotFound) {
		return nil, nil
	}
	return value, err
}

// Sessions calls fn with each encoded client session. Sessions deduplicate retried writes.
func (s *Store) Sessions(fn func(id uint64, data []byte) error) error {
	return s.eachNumbered(prefixSessions, 0, fn)
}

// Session returns an encoded session, or nil if the session does not exist.
func (s *Store) Session(id uint64) ([]byte, error) { return s.optionalSystem(sessionKey(id)) }

// RecentHead returns the header of package conflict's record of recently written keys, or nil. The
// header says how far back the record reaches, see [Batch.SetRecentHead].
func (s *Store) RecentHead() ([]byte, error) { return s.optionalSystem(keyRecent) }

// RecentEntries calls fn with the encoded keys that each recent log entry has written, in log
// order, starting at index first. See [Batch.SetRecentEntry].
func (s *Store) RecentEntries(first uint64, fn func(index uint64, data []byte) error) error {
	return s.eachNumbered(prefixRecent, first, fn)
}

// NoEffect returns the record of which writes of a log entry were rejected or were duplicates, and
// whether the entry has such a record. See [Batch.SetNoEffect].
func (s *Store) NoEffect(index uint64) (data []byte, found bool, err error) {
	data, err = s.getSystem(numberedKey(prefixNoEffect, index))
	if errors.Is(err, leveldb.ErrNotFound) {
		return nil, false, nil
	}
	return data, err == nil, err
}

// PrevValueConfig returns for which keys, and since when, the store retains overwritten values for
// watches.
func (s *Store) PrevValueConfig() (PrevValueConfig, error) {
	return getSystem[PrevValueConfig](s.getSystem, keyPrevValueConfig)
}

// Previous returns the encoded values that a log entry has overwritten, or nil if they are not
// stored. See [Batch.SetPrevious].
func (s *Store) Previous(index uint64) ([]byte, error) {
	return s.optionalSystem(numberedKey(prefixPrevious, index))
}

// EachPrevious calls fn with the log index and the size of each record of overwritten values, see
// [Batch.SetPrevious].
func (s *Store) EachPrevious(fn func(index uint64, size int)) error {
	return s.eachNumbered(prefixPrevious, 0, func(index uint64, data []byte) error { fn(index, len(data)); return nil })
}

// EachNoEffect calls fn with the index of each log entry that has a record of rejected or duplicate
// writes, starting at index first. See [Batch.SetNoEffect].
func (s *Store) EachNoEffect(first uint64, fn func(index uint64)) error {
	return s.eachNumbered(prefixNoEffect, first, func(index uint64, _ []byte) error { fn(index); return nil })
}

// Admitted calls fn with each address at which a leader has accepted a process as a member, and
// with that process's encoded identity. See [Batch.SetAdmitted].
func (s *Store) Admitted(fn func(address string, identity []byte) error) error {
	return s.eachSystem(prefixAdmitted, nil, func(rest, value []byte) error { return fn(string(rest), value) })
}

// Locations calls fn with the address of each member that has a location, and the location.
func (s *Store) Locations(fn func(address string, l Location)) error {
	return s.eachSystem(prefixLocations, nil, func(address, value []byte) error {
		var l Location
		if err := msgpackutil.Unmarshal(value, &l); err != nil {
			return fmt.Errorf("%w: the location of %q: %w", ErrCorrupt, address, err)
		}
		fn(string(address), l)
		return nil
	})
}

// eachNumbered iterates over the system keys that consist of prefix and a number, starting at the
// number first. It calls fn with the number and the value. fn must not keep the value.
func (s *Store) eachNumbered(prefix []byte, first uint64, fn func(n uint64, value []byte) error) error {
	return s.eachSystem(prefix, numberedKey(nil, first), func(rest, value []byte) error {
		if len(rest) != 8 {
			return fmt.Errorf("%w: system key %q", ErrCorrupt, slices.Concat(prefix, rest))
		}
		return fn(binary.BigEndian.Uint64(rest), value)
	})
}

// eachSystem iterates over the system keys with a prefix, starting at prefix+first. It calls fn
// with the rest of the key and the value. fn must not keep either slice.
func (s *Store) eachSystem(prefix, first []byte, fn func(rest, value []byte) error) error {
	if err := s.rlockIfOpen(); err != nil {
		return err
	}
	defer s.mu.RUnlock()
	r := util.BytesPrefix(prefix)
	r.Start = slices.Concat(prefix, first)
	it := s.db.NewIterator(r, nil)
	defer it.Release()
	for it.Next() {
		if err := fn(it.Key()[len(prefix):], it.Value()); err != nil {
			return err
		}
	}
	return s.checkDamage(it.Error())
}

// getSystem returns a copy of the value of a system key, or leveldb.ErrNotFound.
func (s *Store) getSystem(key []byte) ([]byte, error) {
	if err := s.rlockIfOpen(); err != nil {
		return nil, err
	}
	defer s.mu.RUnlock()
	value, err := s.db.Get(key, nil)
	return bytes.Clone(value), s.checkDamage(err) // value may be part of a shared, cached block
}

// Applied returns the position of the last entry in the snapshot.
func (v *Snapshot) Applied() (Position, error) { return getSystem[Position](v.getSystem, keyApplied) }

// Configuration returns the latest Raft configuration in the snapshot.
func (v *Snapshot) Configuration() (Configuration, error) {
	return getSystem[Configuration](v.getSystem, keyConfig)
}

// Access returns the encoded table of roles and their permissions, or nil if there is none.
func (v *Snapshot) Access() ([]byte, error) { return v.optionalSystem(keyAccess) }

// ClusterID returns the cluster's id, or nil if it is not set yet.
func (v *Snapshot) ClusterID() ([]byte, error) { return v.optionalSystem(keyCluster) }

// Level returns the feature level, zero if no entry has raised it.
func (v *Snapshot) Level() (Level, error) { return getSystem[Level](v.getSystem, keyLevel) }

// Time returns the latest timestamp of an applied entry, in microseconds since 1970, or 0 if there
// is none. See [History.Time].
func (v *Snapshot) Time() (int64, error) {
	b, err := v.optionalSystem(keyHistoryHead)
	if err != nil || b == nil {
		return 0, err
	}
	head, err := decodeHistoryHead(b)
	return head.time, err
}

// optionalSystem returns the value of a system key, or nil if the key does not exist.
func (v *Snapshot) optionalSystem(key []byte) ([]byte, error) {
	value, err := v.getSystem(key)
	if errors.Is(err, leveldb.ErrNotFound) {
		return nil, nil
	}
	return value, err
}

// Marker returns the record of the latest Raft snapshot at the time when this read view was opened.
func (v *Snapshot) Marker() (Marker, error) { return getSystem[Marker](v.getSystem, keyMarker) }

// getSystem returns a copy of the value of a system key, or leveldb.ErrNotFound.
func (v *Snapshot) getSystem(key []byte) ([]byte, error) {
	if err := v.rlockIfOpen(); err != nil {
		return nil, err
	}
	defer v.mu.RUnlock()
	value, err := v.snap.Get(key, nil)
	return bytes.Clone(value), v.store.checkDamage(err) // value may be part of a shared, cached block
}

// getSystem reads a system key with get, and decodes its msgpack value. A missing key yields the
// zero value.
func getSystem[T any](get func([]byte) ([]byte, error), key []byte) (value T, err error) {
	data, err := get(key)
	switch {
	case errors.Is(err, leveldb.ErrNotFound):
		return value, nil
	case err != nil:
		return value, err
	}
	if err := msgpackutil.Unmarshal(data, &value); err != nil {
		return value, fmt.Errorf("%w: %s: %w", ErrCorrupt, key[1:], err)
	}
	return value, nil
}
