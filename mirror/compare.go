package mirror

import (
	"bytes"
	"context"
	"math"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// comparison computes the operations that make the target equal to the source, from one snapshot of
// each side.
type comparison struct {
	mapping        *keyMapping
	source, target view
	// lossesOnly reports only deletions and overwrites, and skips keys that are merely missing in
	// the target. Less data has to be read then.
	lossesOnly bool
	// targetEmpty means that the target's range has no keys, so hashing is skipped.
	targetEmpty bool
	expiries    expiryRule

	targetKeys  int64 // number of target keys compared so far
	sawExpiries bool  // a source key that was compared so far expires
}

// Sizes in bytes of the parts whose hashes are compared. A part that differs is split by
// partDivisor, down to smallestPart, and then compared pair by pair.
const (
	largestPart  = 4 << 20
	smallestPart = 64 << 10
	partDivisor  = 8
)

// eachDifference calls do with each operation that is needed to make the target equal the source.
func (c *comparison) eachDifference(ctx context.Context, do func(operation) error) error {
	if c.mapping.hasMapFuncs() {
		return c.eachMappedDifference(ctx, do)
	}

	for _, s := range c.mapping.sections() {
		compare := func() error { return c.compareSection(ctx, s, largestPart, do) }
		if c.targetEmpty {
			compare = func() error { return c.comparePairs(ctx, s, do) }
		}
		if err := compare(); err != nil {
			return err
		}
	}
	return nil
}

// compareSection splits a section into parts of about partSize bytes, and compares their hashes. If
// a part differs, it recurses with smaller parts, and finally compares pair by pair. An excluded
// section counts as empty in the source.
func (c *comparison) compareSection(ctx context.Context, s section, partSize int64, do func(operation) error) error {
	for more := true; more; {
		part := s
		var sourceHash skiff.RangeHash
		var err error
		if s.excluded {
			sourceHash, err = skiff.HashPairs(emptyIterator, 0 /* trim */, 0 /* size */)
		} else {
			sourceHash, err = c.source.Hash(ctx, s.keys, len(c.mapping.prefix), partSize)
		}
		if err != nil {
			return err
		}

		more = sourceHash.Next != nil
		if more { // the part ends where the hash has stopped, and s shrinks to the rest
			part.keys.Limit = sourceHash.Next
			s.keys.Start = sourceHash.Next
		}

		targetRange := c.mapping.targetRange(part.keys)
		targetHash, err := hashAll(ctx, c.target, targetRange, len(c.mapping.into))
		if err != nil {
			return err
		}
		if partSize == largestPart { // count only at the top of the recursion
			c.targetKeys += targetHash.Keys
		}

		c.sawExpiries = c.sawExpiries || sourceHash.Expiries != nil

		sameExpiries := c.expiries == ignoreExpiries || bytes.Equal(sourceHash.Expiries, targetHash.Expiries)
		equal := sourceHash.Sum == targetHash.Sum && sameExpiries && targetHash.Next == nil
		worthSplitting := partSize > smallestPart && targetHash.Keys > 0 && sourceHash.Keys > 1
		switch {
		case equal:
			continue
		case c.lossesOnly && targetHash.Keys == 0: // the target has nothing to lose
			continue
		case worthSplitting:
			err = c.compareSection(ctx, part, partSize/partDivisor, do)
		default:
			err = c.comparePairs(ctx, part, do)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hashAll hashes a range. If the range is too large for one hash, Next is set and Sum covers only
// the first part. Keys always counts the whole range. The first trim bytes of each key are not
// hashed, so that equal data under different prefixes has the same hash.
func hashAll(ctx context.Context, v view, r util.Range, trim int) (skiff.RangeHash, error) {
	first, err := v.Hash(ctx, r, trim, math.MaxInt64)
	for next := first.Next; next != nil && err == nil; {
		var h skiff.RangeHash
		r.Start = next
		h, err = v.Hash(ctx, r, trim, math.MaxInt64)
		first.Keys += h.Keys
		next = h.Next
	}
	return first, err
}

// comparePairs compares a section pair by pair, as a merge join: both sides have the same order.
func (c *comparison) comparePairs(ctx context.Context, s section, do func(operation) error) error {
	targetIt := c.target.Iterator(c.mapping.targetRange(s.keys))
	defer targetIt.Release()
	targetValid := targetIt.First()

	// deleteWhile advances over the target keys that are missing in the source, and emits a
	// deletion for each.
	deleteWhile := func(missing func(key []byte) bool) error {
		for ; targetValid && missing(targetIt.Key()); targetValid = targetIt.Next() {
			if err := do(operation{key: bytes.Clone(targetIt.Key()), deletes: true}); err != nil {
				return err
			}
		}
		return targetIt.Error()
	}

	if !s.excluded {
		err := eachPair(ctx, c.source, s.keys, func(pair skiff.Change) error {
			op, _ := c.mapping.toOperation(pair) // s is not excluded
			c.sawExpiries = c.sawExpiries || op.putsExpiring()
			if err := deleteWhile(func(key []byte) bool { return bytes.Compare(key, op.key) < 0 }); err != nil {
				return err
			}

			if targetValid && bytes.Equal(targetIt.Key(), op.key) {
				op.changesValue = !bytes.Equal(targetIt.Value(), op.value)
				op.changesExpiry = !c.expiries.equal(records.ExpiryAt(targetIt), op.expiry)
				targetValid = targetIt.Next()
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
	}

	return deleteWhile(func([]byte) bool { return true })
}

// eachPair calls do with each pair in a range, and its expiry. do may retain the key and the value.
func eachPair(ctx context.Context, v view, r util.Range, do func(skiff.Change) error) error {
	it := v.Iterator(r)
	defer it.Release()
	for ok := it.First(); ok; ok = it.Next() {
		if err := errs.ContextCause(ctx); err != nil {
			return err
		}

		value := append([]byte{}, it.Value()...)
		if len(value) == 0 && it.Error() != nil { // the value is corrupt
			break
		}
		if err := do(skiff.Change{Key: bytes.Clone(it.Key()), Value: value, Expiry: records.ExpiryAt(it)}); err != nil {
			return err
		}
	}
	return it.Error()
}
