package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// Plan describes what a first link between two clusters would do.
type Plan struct {
	OnlyA, OnlyB int64    // keys that the other cluster lacks; it would get a copy, but see DeleteA
	Same         int64    // keys with the same value
	Different    int64    // keys with different values, or a TTL on one side only; the last write would win
	Examples     [][]byte // the first few of those keys

	// DeleteA counts the keys among OnlyA that B has deleted after an earlier link. Linking deletes
	// them in A too, unless A's write is later. DeleteB is the reverse. Both are upper bounds only for
	// keys that were linked: they come from the metadata of earlier links. They need the admin
	// permission in both clusters, and leave out expired keys and those of an [Options.Group].
	DeleteA, DeleteB int64

	// Refusals lists the linked ranges that a mirror owns, and the first few keys or values that
	// are too large for a cluster. The link would skip them.
	Refusals []Refusal
}

const maxExamples = 5

// Compare is a dry run of linking two clusters. It changes nothing.
func Compare(ctx context.Context, a, b *skiff.DB, prefix []byte) (*Plan, error) {
	p, err := computePlan(ctx, a, b, prefix)
	return p, wrap("compare", err)
}

func computePlan(ctx context.Context, a, b *skiff.DB, prefix []byte) (*Plan, error) {
	for {
		if p, err := tryComputePlan(ctx, a, b, prefix); !reopen.MayHelp(err) {
			return p, err
		}
	}
}

func tryComputePlan(ctx context.Context, a, b *skiff.DB, prefix []byte) (*Plan, error) {
	plan := &Plan{}
	checkFitsA, err := plan.predictRefusals(ctx, a, prefix, false /* isB */)
	if err != nil {
		return nil, err
	}
	checkFitsB, err := plan.predictRefusals(ctx, b, prefix, true /* isB */)
	if err != nil {
		return nil, err
	}

	pastA, pastB := openEarlierLinks(ctx, a, prefix), openEarlierLinks(ctx, b, prefix)
	defer pastA.records.Release()
	defer pastB.records.Release()

	itA := a.WithContext(ctx).NewIterator(util.BytesPrefix(prefix), nil)
	defer itA.Release()
	itB := b.WithContext(ctx).NewIterator(util.BytesPrefix(prefix), nil)
	defer itB.Release()

	for hasA, hasB := itA.Next(), itB.Next(); hasA || hasB; {
		switch order := bytes.Compare(itA.Key(), itB.Key()); {
		case !hasB || hasA && order < 0:
			plan.OnlyA++
			if pastB.hasDeleted(ctx, itA.Key(), itA.Value(), pastA) {
				plan.DeleteA++
			}
			checkFitsB(itA.Key(), itA.Value())
			hasA = itA.Next()
		case !hasA || order > 0:
			plan.OnlyB++
			if pastA.hasDeleted(ctx, itB.Key(), itB.Value(), pastB) {
				plan.DeleteB++
			}
			checkFitsA(itB.Key(), itB.Value())
			hasB = itB.Next()
		case bytes.Equal(itA.Value(), itB.Value()) && !onlyOneExpires(itA, itB):
			plan.Same++
			hasA, hasB = itA.Next(), itB.Next()
		default:
			checkFitsB(itA.Key(), itA.Value())
			checkFitsA(itB.Key(), itB.Value())
			plan.Different++
			if len(plan.Examples) < maxExamples {
				plan.Examples = append(plan.Examples, bytes.Clone(itA.Key()))
			}
			hasA, hasB = itA.Next(), itB.Next()
		}
	}

	if err := cmp.Or(itA.Error(), itB.Error(), pastA.error(), pastB.error()); err != nil {
		return nil, err
	}
	return plan, nil
}

// onlyOneExpires reports whether the current key is permanent in one cluster, and expires in the other.
// A key with an unknown deadline does not count, because its copies can be permanent.
func onlyOneExpires(a, b iterator.Iterator) bool {
	x, y := records.ExpiryAt(a), records.ExpiryAt(b)
	return (x == skiff.ExpiryNone) != (y == skiff.ExpiryNone) && x != skiff.ExpiryUnknown && y != skiff.ExpiryUnknown
}

// predictRefusals adds to p what db would not accept. Call checkSize with each pair that db gets.
func (p *Plan) predictRefusals(
	ctx context.Context, db *skiff.DB, prefix []byte, isB bool,
) (checkSize func(key, value []byte), err error) {
	limits, err := db.Cluster().Limits(ctx)
	if err != nil {
		return nil, err
	}

	it := db.Owners().WithContext(ctx).NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		if bytes.HasPrefix(it.Key(), prefix) || bytes.HasPrefix(prefix, it.Key()) {
			p.Refusals = append(p.Refusals, Refusal{
				Key:    bytes.Clone(it.Key()),
				Group:  true,
				There:  isB,
				Reason: "read-only: a mirror owns the keys with this prefix",
			})
		}
	}
	if err := it.Error(); err != nil && !errors.Is(err, skiff.ErrDenied) { // a read-only caller gets a plan too
		return nil, err
	}

	examplesLeft := maxExamples
	return func(key, value []byte) {
		if examplesLeft > 0 && (len(key) > limits.MaxKeySize || len(value) > limits.MaxValueSize) {
			examplesLeft--
			reason := fmt.Sprintf("too large: the key has %d bytes (limit %d), and the value %d (limit %d)",
				len(key), limits.MaxKeySize, len(value), limits.MaxValueSize)
			p.Refusals = append(p.Refusals, Refusal{Key: bytes.Clone(key), There: isB, Reason: reason})
		}
	}, nil
}
