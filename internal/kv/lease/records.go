package lease

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// record is the replicated state of a lease.
type record struct {
	ttl  time.Duration
	left time.Duration // remaining time when the record was written
	kind Kind
	// written is when the record of a shared lease was written, in microseconds since 1970 by the
	// cluster's clock. It is 0 if that is not known, as in the records of 0.20.0.
	written int64
}

// encode returns both durations in milliseconds, rounded up, the kind and the time.
func (r record) encode() []byte {
	b := binary.AppendUvarint(nil, milliseconds(r.ttl))
	b = binary.AppendUvarint(b, milliseconds(r.left))
	if r.kind != KindUnknown {
		b = append(b, byte(r.kind))
	}
	if r.written != 0 {
		b = binary.AppendVarint(b, r.written)
	}
	return b
}

// milliseconds returns d in milliseconds, rounded up.
func milliseconds(d time.Duration) uint64 {
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}

// decodeRecord decodes a lease's TTL and remaining time, as two uvarints in milliseconds. A byte for
// its kind and a varint for its time may follow.
func decodeRecord(b []byte) (r record, err error) {
	for _, d := range []*time.Duration{&r.ttl, &r.left} {
		ms, n := binary.Uvarint(b)
		if n <= 0 || ms > uint64(MaxTTL/time.Millisecond) {
			return r, fmt.Errorf("%w: the record of a lease", storage.ErrCorrupt)
		}
		*d = time.Duration(ms) * time.Millisecond
		b = b[n:]
	}

	if len(b) > 0 {
		r.kind = Kind(b[0])
		r.written, _ = binary.Varint(b[1:]) // 0 if absent
	}
	return r, nil
}

// revokingPrefix is the key prefix of the records of leases that are being revoked in batches. No
// keys can be attached to these leases.
var revokingPrefix = keyspace.Leases.Name([]byte("e"))

// revokingKey returns the internal key of a lease's record while the lease is being revoked in
// batches.
func revokingKey(id uint64) []byte {
	return binary.BigEndian.AppendUint64(revokingPrefix[:len(revokingPrefix):len(revokingPrefix)], id)
}

// eachRecord calls fn for each lease record in the range keys, until fn returns false. The range
// covers either live leases or leases that are being revoked. Both kinds of key end with the 8-byte
// ID, after prefixes of the same length.
func eachRecord(s *storage.Store, keys *util.Range, fn func(id uint64, r record) (more bool)) error {
	it := s.NewIterator(keys, nil)
	defer it.Release()
	for it.Next() {
		key := it.Key()
		r, err := decodeRecord(it.Value())
		if err != nil {
			return err
		}
		if len(key) != len(revokingPrefix)+8 {
			return fmt.Errorf("%w: the record of a lease is called %x", storage.ErrCorrupt, key)
		}
		if !fn(binary.BigEndian.Uint64(key[len(revokingPrefix):]), r) {
			break
		}
	}
	return it.Error()
}

// versionOf returns the version of an internal key, or 0 if the key does not exist.
func versionOf(c Config, key []byte) (version uint64, err error) {
	err = c.Read(func(s *storage.Store) (err error) {
		version, err = storedVersion(s, key)
		return err
	})
	return version, err
}

// storedVersion is versionOf for a caller that is already reading the store.
func storedVersion(s *storage.Store, key []byte) (uint64, error) {
	version, _, err := s.Version(key)
	if errors.Is(err, leveldb.ErrNotFound) {
		return 0, nil
	}
	return version, err
}
