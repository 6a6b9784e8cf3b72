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
}

// encode returns both times in milliseconds, rounded up.
func (r record) encode() []byte {
	b := binary.AppendUvarint(nil, milliseconds(r.ttl))
	return binary.AppendUvarint(b, milliseconds(r.left))
}

func milliseconds(d time.Duration) uint64 {
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}

func decodeRecord(b []byte) (r record, err error) {
	for _, d := range []*time.Duration{&r.ttl, &r.left} {
		ms, n := binary.Uvarint(b)
		if n <= 0 || ms > uint64(MaxTTL/time.Millisecond) {
			return r, fmt.Errorf("%w: the record of a lease", storage.ErrCorrupt)
		}
		*d, b = time.Duration(ms)*time.Millisecond, b[n:]
	}
	return r, nil
}

// revokingPrefix is the name prefix of the records of leases that are being revoked in batches. No
// keys can be attached to these leases.
var revokingPrefix = keyspace.Leases.Name([]byte("e"))

func revokingKey(id uint64) []byte {
	return binary.BigEndian.AppendUint64(revokingPrefix[:len(revokingPrefix):len(revokingPrefix)], id)
}

// each calls fn for each lease record in the range names, until fn returns false. The range covers
// either live leases or leases that are being revoked.
func each(s *storage.Store, keys *util.Range, fn func(id uint64, r record) (more bool)) error {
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

// versionOf returns the version of a key name, or 0 if the key does not exist.
func versionOf(c Config, key []byte) (version uint64, err error) {
	err = c.Read(func(s *storage.Store) (err error) {
		version, err = storedVersion(s, key)
		return err
	})
	return version, err
}

func storedVersion(s *storage.Store, key []byte) (uint64, error) {
	version, _, err := s.Version(key)
	if errors.Is(err, leveldb.ErrNotFound) {
		return 0, nil
	}
	return version, err
}
