// Package rangehash hashes pairs of keys and values, to compare ranges in different databases.
package rangehash

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/iterator"
)

// Hash is the hash of the first key-value pairs of a range.
type Hash struct {
	Keys, Bytes int64
	Sum         [sha256.Size]byte
	Next        []byte // first key that was not hashed; nil if the whole range was hashed

	// Expiries is a hash of the keys that expire, with their expiries, or nil if there are none. It is
	// not part of Sum, so that a comparison can ignore the expiries.
	Expiries []byte `msgpack:",omitempty"`
}

// Of hashes an iterator's key-value pairs until they add up to at least size bytes. It removes the
// first trim bytes from each key. It hashes at least one pair if there is any, and does not release
// the iterator. It takes the expiries from the iterator's method Expiry, if there is one.
func Of(ctx context.Context, it iterator.Iterator, trim int, size int64) (Hash, error) {
	var h Hash
	digest, expiries := sha256.New(), sha256.New()
	expiring, _ := it.(interface{ Expiry() int64 })
	hasExpiries := false

	for ok := it.First(); ok; ok = it.Next() {
		if h.Keys > 0 && h.Bytes >= size {
			h.Next = slices.Clone(it.Key())
			break
		}
		if err := context.Cause(ctx); err != nil {
			return Hash{}, err
		}

		key := it.Key()[min(trim, len(it.Key())):]
		value := it.Value()
		hashWithLength(digest, key)
		hashWithLength(digest, value)
		h.Keys++
		h.Bytes += int64(len(key) + len(value))

		if expiring != nil && expiring.Expiry() != 0 {
			hasExpiries = true
			hashWithLength(expiries, key)
			expiries.Write(binary.BigEndian.AppendUint64(nil, uint64(expiring.Expiry())))
		}
	}

	digest.Sum(h.Sum[:0])
	if hasExpiries {
		h.Expiries = expiries.Sum(nil)
	}
	return h, it.Error()
}

// hashWithLength hashes the length of b and then b, so that different sequences of pairs never have
// the same input.
func hashWithLength(h hash.Hash, b []byte) {
	var length [8]byte
	binary.BigEndian.PutUint64(length[:], uint64(len(b)))
	h.Write(length[:])
	h.Write(b)
}
