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

// Checksum returns a hash of the snapshot's content, which is equal on all replicas at the same log
// index. It covers, in key order, all keys with their values and versions, and the state machine's
// own records, such as sessions, the cluster id and the members' identities. It excludes the record
// of the latest Raft snapshot, which is local to each node, as well as the applied index and term,
// the [History] of applied entries and the Raft configuration.
func (v *Snapshot) Checksum(ctx context.Context) ([sha256.Size]byte, error) {
	return v.ChecksumEach(ctx, func(_, _ []byte) {})
}

// Verify reads all tables of the snapshot's store, and returns the first corruption that it finds.
// Unlike other reads, it bypasses all caches.
func (v *Snapshot) Verify(ctx context.Context) (damage error) {
	if _, inMemory := v.store.files.(*memoryFiles); inMemory { // there is no disk to verify
		return nil
	}
	err := v.store.VerifyTables(ctx, func(err error) { damage = cmp.Or(damage, err) })
	return cmp.Or(err, damage)
}

// ChecksumEach is like [Snapshot.Checksum], and also calls fn with each key and value as stored. fn
// must not keep the slices.
func (v *Snapshot) ChecksumEach(ctx context.Context, fn func(key, value []byte)) ([sha256.Size]byte, error) {
	var sum [sha256.Size]byte
	it := v.newIterator(&util.Range{}, nil)
	defer it.Release()

	h := sha256.New()
	for ctx.Err() == nil && it.Next() {
		key, value := it.key, it.value
		fn(key, value)
		if isPositionKey(key) {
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

// isPositionKey reports whether a system key describes the store's position in the log rather than
// its content.
func isPositionKey(key []byte) bool {
	return slices.ContainsFunc([][]byte{keyMarker, keyApplied, keyConfig, keyTerms, keyHistoryHead},
		func(k []byte) bool {
			return bytes.Equal(k, key)
		})
}

// hashPair adds a key and a value to h. It includes their lengths, so that different sequences of
// pairs never produce the same hash input.
func hashPair(h hash.Hash, key, value []byte) {
	var lengths [16]byte
	binary.BigEndian.PutUint64(lengths[:8], uint64(len(key)))
	binary.BigEndian.PutUint64(lengths[8:], uint64(len(value)))
	h.Write(lengths[:])
	h.Write(key)
	h.Write(value)
}
