package mirror

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

var emptyIterator = iterator.NewEmptyIterator(nil)

// keyHash is the hash of a target key.
type keyHash [16]byte

// targetEntry is a key-value pair of the target, reduced to hashes.
type targetEntry struct {
	key      keyHash
	value    [8]byte // hash of the value
	expiry   skiff.Expiry
	inSource bool // the source has a key that maps to this key
}

// maxShardKeys is the number of keys compared in one pass, which bounds memory use. More keys are
// split into shards by their hash, and both sides are read once per shard.
const maxShardKeys = 2 << 20

func hashKey(key []byte) keyHash {
	sum := sha256.Sum256(key)
	return keyHash(sum[:])
}

func hashValue(value []byte) [8]byte {
	sum := sha256.Sum256(value)
	return [8]byte(sum[:])
}

func (h keyHash) compare(other keyHash) int { return bytes.Compare(h[:], other[:]) }

func (h keyHash) inShard(shard, shards uint64) bool {
	return binary.BigEndian.Uint64(h[:])%shards == shard
}

// eachMappedDifference is eachDifference for a mirror with MapKey or MapValue. Range hashes are
// useless here, because the values and the key order can differ between the two sides.
func (c *comparison) eachMappedDifference(ctx context.Context, do func(operation) error) error {
	// The hashes serve only to count the keys.
	sourceHash, err := hashAll(ctx, c.source, *c.mapping.sourceRange(), 0 /* trim */)
	if err != nil {
		return err
	}
	targetHash, err := hashAll(ctx, c.target, *util.BytesPrefix(c.mapping.into), 0 /* trim */)
	if err != nil {
		return err
	}

	shards := uint64(max(sourceHash.Keys, targetHash.Keys)/maxShardKeys + 1)
	for shard := range shards {
		if err := c.compareShard(ctx, shard, shards, do); err != nil {
			return err
		}
	}
	return nil
}

// compareShard compares the keys of one shard. It loads the hashes of the target's pairs, checks
// each source pair against them, and then emits deletions for the target keys that no source key
// maps to. It fails if two source keys map to the same target key.
func (c *comparison) compareShard(ctx context.Context, shard, shards uint64, do func(operation) error) error {
	var entries []targetEntry
	err := c.eachTargetPair(ctx, shard, shards, func(pair skiff.Change) error {
		entry := targetEntry{key: hashKey(pair.Key), value: hashValue(pair.Value), expiry: pair.Expiry}
		entries = append(entries, entry)
		return nil
	})
	if err != nil {
		return err
	}

	c.targetKeys += int64(len(entries))
	slices.SortFunc(entries, func(a, b targetEntry) int { return a.key.compare(b.key) })
	find := func(key keyHash) *targetEntry {
		i, found := slices.BinarySearchFunc(entries, key, func(entry targetEntry, key keyHash) int {
			return entry.key.compare(key)
		})
		if !found {
			return nil
		}
		return &entries[i]
	}

	var mappedKeys []keyHash // the target key of each source pair, to find duplicates
	err = c.eachOperation(ctx, func(_ []byte, op operation) error {
		h := hashKey(op.key)
		if !h.inShard(shard, shards) || op.deletes {
			return nil
		}
		mappedKeys = append(mappedKeys, h)
		c.sawExpiries = c.sawExpiries || op.putsExpiring()

		entry := find(h)
		if entry != nil {
			entry.inSource = true
			op.changesValue = entry.value != hashValue(op.value)
			op.changesExpiry = !c.expiries.equal(entry.expiry, op.expiry)
			if !op.overwrites() {
				return nil
			}
		}

		if c.lossesOnly && !op.overwrites() {
			return nil
		}
		return do(op)
	})
	if err != nil {
		return err
	}

	slices.SortFunc(mappedKeys, keyHash.compare)
	for i := 1; i < len(mappedKeys); i++ {
		if mappedKeys[i] == mappedKeys[i-1] {
			return c.collisionError(ctx, mappedKeys[i])
		}
	}

	if !slices.ContainsFunc(entries, func(entry targetEntry) bool { return !entry.inSource }) {
		return nil
	}
	return c.eachTargetPair(ctx, shard, shards, func(pair skiff.Change) error {
		if find(hashKey(pair.Key)).inSource {
			return nil
		}
		return do(operation{key: pair.Key, deletes: true})
	})
}

// eachTargetPair calls do with each pair of the target in one shard.
func (c *comparison) eachTargetPair(ctx context.Context, shard, shards uint64, do func(skiff.Change) error) error {
	return eachPair(ctx, c.target, *util.BytesPrefix(c.mapping.into), func(pair skiff.Change) error {
		if !hashKey(pair.Key).inShard(shard, shards) {
			return nil
		}
		return do(pair)
	})
}

// eachOperation calls do with each mirrored key of the source, and the target operation for it.
func (c *comparison) eachOperation(ctx context.Context, do func(key []byte, op operation) error) error {
	for _, s := range c.mapping.copiedSections() {
		err := eachPair(ctx, c.source, s.keys, func(pair skiff.Change) error {
			if op, ok := c.mapping.toOperation(pair); ok {
				return do(pair.Key, op)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// collisionError returns an error that names the source keys which MapKey maps to the same target
// key h.
func (c *comparison) collisionError(ctx context.Context, h keyHash) error {
	var keys [][]byte
	err := c.eachOperation(ctx, func(key []byte, op operation) error {
		if hashKey(op.key) == h && !op.deletes {
			keys = append(keys, key)
		}
		return nil
	})
	return errors.Join(err, fmt.Errorf("MapKey maps the source keys %q to the same target key", keys))
}
