package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Plan describes what a first link between two clusters would do.
type Plan struct {
	OnlyA, OnlyB int64    // keys that would be copied to the other cluster
	Same         int64    // keys with the same value
	Different    int64    // keys with different values, of which the later one would win
	Examples     [][]byte // the first few of those keys

	// Refusals lists the ranges that a mirror owns, and the first few values that are too large for
	// a cluster. The link would skip them.
	Refusals []Refusal
}

const maxExamples = 5

// Compare is a dry run of linking two clusters. It changes nothing.
func Compare(ctx context.Context, a, b *skiff.DB, prefix []byte) (*Plan, error) {
	p, err := plan(ctx, a, b, prefix)
	return p, wrap("compare", err)
}

// plan scans both clusters. It starts over if a scan loses its node.
func plan(ctx context.Context, a, b *skiff.DB, prefix []byte) (*Plan, error) {
	for {
		if p, err := tryPlan(ctx, a, b, prefix); !isViewLost(err) {
			return p, err
		}
	}
}

func tryPlan(ctx context.Context, a, b *skiff.DB, prefix []byte) (*Plan, error) {
	p := &Plan{}
	tooLargeHere, err := p.check(ctx, a, prefix, false)
	if err != nil {
		return nil, err
	}
	tooLargeThere, err := p.check(ctx, b, prefix, true)
	if err != nil {
		return nil, err
	}
	x := a.WithContext(ctx).NewIterator(util.BytesPrefix(prefix), nil)
	defer x.Release()
	y := b.WithContext(ctx).NewIterator(util.BytesPrefix(prefix), nil)
	defer y.Release()
	for hasX, hasY := x.Next(), y.Next(); hasX || hasY; {
		switch order := bytes.Compare(x.Key(), y.Key()); {
		case !hasY || hasX && order < 0:
			p.OnlyA++
			tooLargeThere(x.Key(), x.Value())
			hasX = x.Next()
		case !hasX || order > 0:
			p.OnlyB++
			tooLargeHere(y.Key(), y.Value())
			hasY = y.Next()
		case bytes.Equal(x.Value(), y.Value()):
			p.Same++
			hasX, hasY = x.Next(), y.Next()
		default:
			tooLargeThere(x.Key(), x.Value())
			tooLargeHere(y.Key(), y.Value())
			if p.Different++; len(p.Examples) < maxExamples {
				p.Examples = append(p.Examples, bytes.Clone(x.Key()))
			}
			hasX, hasY = x.Next(), y.Next()
		}
	}
	if err := cmp.Or(x.Error(), y.Error()); err != nil {
		return nil, err
	}
	return p, nil
}

// check adds a cluster's owned ranges to the refusals, and returns a function that adds large
// values.
func (p *Plan) check(ctx context.Context, db *skiff.DB, prefix []byte, there bool) (tooLarge func(key, value []byte), err error) {
	limits, err := db.Cluster().Limits(ctx)
	if err != nil {
		return nil, err
	}
	it := db.Owners().WithContext(ctx).NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		if bytes.HasPrefix(it.Key(), prefix) || bytes.HasPrefix(prefix, it.Key()) {
			p.Refusals = append(p.Refusals, Refusal{Key: bytes.Clone(it.Key()), Group: true, There: there, Reason: "read-only: a mirror owns the keys with this prefix"})
		}
	}
	if err := it.Error(); err != nil && !errors.Is(err, skiff.ErrDenied) { // a read-only caller gets a plan too
		return nil, err
	}
	left := maxExamples
	return func(key, value []byte) {
		if left > 0 && (len(key) > limits.MaxKeySize || len(value) > limits.MaxValueSize) {
			left--
			reason := fmt.Sprintf("too large: the key has %d bytes (limit %d), and the value %d (limit %d)", len(key), limits.MaxKeySize, len(value), limits.MaxValueSize)
			p.Refusals = append(p.Refusals, Refusal{Key: bytes.Clone(key), There: there, Reason: reason})
		}
	}, nil
}
