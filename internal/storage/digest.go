package storage

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// Checksum returns a hash that is equal on all replicas: of all keys and values with their
// versions, and of the system keys, such as sessions, cluster id and admitted members, in key
// order. It leaves out the marker, which each node has for itself, and the applied position, its
// history and the configuration, so that the hash depends on content alone.
func (v *Snapshot) Checksum(ctx context.Context) ([sha256.Size]byte, error) {
	return v.ChecksumEach(ctx, func(_, _ []byte) {})
}

// Verify returns the first damage in the tables of the snapshot's store. Unlike other reads, it
// bypasses all caches.
func (v *Snapshot) Verify(ctx context.Context) (damage error) {
	if _, inMemory := v.store.files.(memoryFiles); inMemory { // these files can be open only once
		return nil
	}
	err := v.store.VerifyTables(ctx, func(err error) { damage = cmp.Or(damage, err) })
	return cmp.Or(err, damage)
}

// ChecksumEach is Checksum, and also calls fn with each pair in its stored form. fn must not keep
// the slices.
func (v *Snapshot) ChecksumEach(ctx context.Context, fn func(key, value []byte)) ([sha256.Size]byte, error) {
	var sum [sha256.Size]byte
	it := v.newIterator(&util.Range{}, nil)
	defer it.Release()
	h := sha256.New()
	for ctx.Err() == nil && it.Next() {
		key, value := it.key, it.value
		fn(key, value)
		if isPosition(key) {
			continue
		}
		hashPair(h, key, value)
	}
	if err := errors.Join(it.Error(), context.Cause(ctx)); err != nil {
		return sum, err
	}
	h.Sum(sum[:0])
	return sum, nil
}

// isPosition reports whether a key is about the position of a state in the log, not about its
// content.
func isPosition(key []byte) bool {
	return slices.ContainsFunc([][]byte{keyMarker, keyApplied, keyConfig, keyTerms, keyReached}, func(k []byte) bool {
		return bytes.Equal(k, key)
	})
}

// hashPair hashes the lengths too, so that different sequences of pairs never have the same input.
func hashPair(h hash.Hash, key, value []byte) {
	var lengths [16]byte
	binary.BigEndian.PutUint64(lengths[:8], uint64(len(key)))
	binary.BigEndian.PutUint64(lengths[8:], uint64(len(value)))
	h.Write(lengths[:])
	h.Write(key)
	h.Write(value)
}
