package mirror

import (
	"bytes"
	"context"
	"math"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// comparison finds what a target lacks, at one moment of both sides.
type comparison struct {
	mapping  *keyMapping
	from, to view
	// lossesOnly leaves out operations that lose nothing: keys that the target does not have. Less has to be read
	// for that.
	lossesOnly bool
	// empty says that the target has no keys, so there is nothing to compare.
	empty bool

	keys int64 // in the target, as far as compared
}

// Sizes of the parts whose hashes are compared. A part that differs is divided, down to the smallest size,
// which is read.
const (
	largestPart  = 4 << 20
	smallestPart = 64 << 10
	partDivisor  = 8
)

// each calls do with each operation that the target needs.
func (c *comparison) each(ctx context.Context, do func(operation) error) error {
	if c.mapping.mapped() {
		return c.eachMapped(ctx, do)
	}
	for _, s := range c.mapping.sections() {
		compare := func() error { return c.section(ctx, s, largestPart, do) }
		if c.empty {
			compare = func() error { return c.pairs(ctx, s, do) }
		}
		if err := compare(); err != nil {
			return err
		}
	}
	return nil
}

func (c *comparison) section(ctx context.Context, s section, size int64, do func(operation) error) error {
	for more := true; more; {
		part, from := s, skiff.RangeHash{}
		var err error
		if s.excluded {
			from, err = skiff.HashPairs(emptyIterator, 0, 0)
		} else {
			from, err = c.from.Hash(ctx, s.keys, len(c.mapping.prefix), size)
		}
		if err != nil {
			return err
		}
		if more = from.Next != nil; more {
			part.keys.Limit, s.keys.Start = from.Next, from.Next
		}
		copied := c.mapping.targetRange(part.keys)
		to, err := hashAll(ctx, c.to, copied, len(c.mapping.into))
		if err != nil {
			return err
		}
		if size == largestPart {
			c.keys += to.Keys
		}
		switch {
		case from.Sum == to.Sum && to.Next == nil:
			continue
		case c.lossesOnly && to.Keys == 0:
			continue
		case size > smallestPart && to.Keys > 0 && from.Keys > 1:
			err = c.section(ctx, part, size/partDivisor, do)
		default:
			err = c.pairs(ctx, part, do)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hashAll hashes a range. If it is too large for one hash, Next is set, and the hash is that of its beginning;
// Keys counts all.
func hashAll(ctx context.Context, v view, r util.Range, trim int) (skiff.RangeHash, error) {
	first, err := v.Hash(ctx, r, trim, math.MaxInt64)
	for next := first.Next; next != nil && err == nil; {
		var h skiff.RangeHash
		r.Start = next
		h, err = v.Hash(ctx, r, trim, math.MaxInt64)
		first.Keys, next = first.Keys+h.Keys, h.Next
	}
	return first, err
}

// pairs compares a section pair by pair. Both sides have the same order.
func (c *comparison) pairs(ctx context.Context, s section, do func(operation) error) error {
	to := c.to.Iterator(c.mapping.targetRange(s.keys))
	defer to.Release()
	has := to.First()
	// deleteWhile deletes keys in the target as long as they are not in the source.
	deleteWhile := func(missing func(key []byte) bool) error {
		for ; has && missing(to.Key()); has = to.Next() {
			if err := do(operation{key: bytes.Clone(to.Key()), deletes: true}); err != nil {
				return err
			}
		}
		return to.Error()
	}
	if !s.excluded {
		err := eachPair(ctx, c.from, s.keys, func(key, value []byte) error {
			op, _ := c.mapping.operation(key, value, false)
			if err := deleteWhile(func(key []byte) bool { return bytes.Compare(key, op.key) < 0 }); err != nil {
				return err
			}
			if has && bytes.Equal(to.Key(), op.key) {
				same := bytes.Equal(to.Value(), op.value)
				has = to.Next()
				if same {
					return nil
				}
				op.overwrites = true
			}
			if c.lossesOnly && !op.overwrites {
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

// eachPair calls do with each pair in a range. do may keep them.
func eachPair(ctx context.Context, v view, r util.Range, do func(key, value []byte) error) error {
	it := v.Iterator(r)
	defer it.Release()
	for ok := it.First(); ok; ok = it.Next() {
		if err := errs.Ended(ctx); err != nil {
			return err
		}
		if err := do(bytes.Clone(it.Key()), append([]byte{}, it.Value()...)); err != nil {
			return err
		}
	}
	return it.Error()
}
