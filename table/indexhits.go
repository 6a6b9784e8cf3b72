package table

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/table/internal/codec"
)

// This file converts between an index's Go types and the entries of a rawIndex.

// encodeRange returns the entries that r selects. A non-nil after narrows them to those that follow it.
func (x *Index[I, K, V]) encodeRange(r Range[I], after *Hit[I, K, V]) entryRange {
	prefix := len(x.table.prefix)
	keys, err := x.keys.encodeRange(r, nil)
	if err != nil {
		return entryRange{err: err}
	}

	entries := entryRange{
		reverse: r.Reverse,
		limit:   r.Limit,
		Start:   []byte(indexing.Escape(string(keys.Start[prefix:]))),
	}
	if limit, bounded := bytes.CutPrefix(keys.Limit, []byte(x.table.prefix)); bounded && keys.Limit != nil {
		entries.Limit = append([]byte{}, indexing.Escape(string(limit))...)
	}
	if extra, ok := bytes.CutPrefix(keys.Limit, keys.Start); ok && string(extra) == "\x00" {
		entries.onlyKey = []string{string(keys.Start[prefix:])}
	}

	if after != nil {
		by, errBy := x.keys.Key(after.By)
		key, errKey := x.table.Key(after.Key)
		if err := cmp.Or(errBy, errKey); err != nil {
			return entryRange{err: err}
		}
		narrowAfter(&entries.Range, []byte(indexing.Entry(string(by[prefix:]), string(key[prefix:]))), r.Reverse)
	}
	return entries
}

// decode returns a stored row with its sorted index keys. A panic becomes an error, because the
// goroutines of group commits and of background indexing come here too.
func (x *Index[I, K, V]) decode(row string, value []byte) (r Row[K, V], e evaluation, err error) {
	var undecodable error
	err = codec.CatchPanic(func() error {
		if r, undecodable = x.table.decodeRow([]byte(x.table.prefix+row), bytes.Clone(value)); undecodable != nil {
			return nil //nolint:nilerr // reported below, apart from a panic
		}

		e.deadline = x.table.deadlineOf(r.Value)
		e.expired = isPast(e.deadline)
		for _, key := range x.keysOf(r.Key, r.Value) {
			encoded, err := x.keys.keys.Encode(key)
			if err != nil {
				return err
			}
			e.keys = append(e.keys, string(encoded))
		}
		return nil
	})
	if err != nil {
		return r, evaluation{}, x.raw.rejection(fmt.Errorf("row %.200q: %w", x.table.prefix+row, err))
	}

	slices.Sort(e.keys)
	e.keys = slices.Compact(e.keys)
	return r, e, undecodable
}

// evaluate implements rowEvaluator.
func (x *Index[I, K, V]) evaluate(row string, value []byte) (evaluation, error) {
	_, e, err := x.decode(row, value)
	if errors.As(err, new(*DecodeError)) {
		return evaluation{undecodable: true}, nil
	}
	return e, err
}

// ownsKey implements rowEvaluator. If the key codec panics, evaluate reports that.
func (x *Index[I, K, V]) ownsKey(key []byte) bool {
	owns := true
	_ = codec.CatchPanic(func() error {
		owns = x.table.ownsKey(key)
		return nil
	})
	return owns
}

// duplicate implements rowEvaluator.
func (x *Index[I, K, V]) duplicate(key, firstRow, secondRow string) error {
	by, _ := x.keys.keys.Decode([]byte(key))
	first, _ := x.table.keys.Decode([]byte(firstRow))
	second, _ := x.table.keys.Decode([]byte(secondRow))
	return &DuplicateError{Index: x.raw.id.Name, Key: by, Rows: [2]any{first, second}}
}

// hits returns the rows of a range of entries, except those that have expired.
func (x *Index[I, K, V]) hits(tx *skiff.Tx, r entryRange) iter.Seq2[Hit[I, K, V], error] {
	return func(yield func(Hit[I, K, V], error) bool) {
		returned := 0
		for e, err := range x.raw.entriesWithValues(tx, r) {
			if err != nil {
				yield(Hit[I, K, V]{}, err)
				return
			}

			hit, expired, err := x.decodeHit(tx, e)
			if expired {
				continue
			}
			returned++
			if !yield(hit, err) || returned == r.limit || err != nil && !errors.As(err, new(*DecodeError)) {
				return
			}
		}
	}
}

// decodeHit decodes the row of an entry, and checks that the index function agrees with the entry.
func (x *Index[I, K, V]) decodeHit(tx *skiff.Tx, e entry) (hit Hit[I, K, V], expired bool, _ error) {
	by, err := x.keys.keys.Decode([]byte(e.key))
	if err != nil {
		return hit, false, x.raw.otherFunction(e.row)
	}

	row, evaluated, err := x.decode(e.row, e.value)
	if err != nil {
		return Hit[I, K, V]{By: by, Key: row.Key}, false, err
	}
	if err := x.raw.compare(e, evaluated); err != nil || evaluated.expired {
		return hit, err == nil, err
	}

	Tx[K, V]{table: x.table, tx: tx}.remember([]byte(x.table.prefix+e.row), e.value)
	return Hit[I, K, V]{By: by, Key: row.Key, Value: row.Value}, false, nil
}

// get returns the only row in a range of one key.
func (x *Index[I, K, V]) get(tx *skiff.Tx, r entryRange) (row Row[K, V], _ error) {
	r.limit = 2
	found := false
	for hit, err := range x.hits(tx, r) {
		if err == nil && found {
			err = &DuplicateError{Index: x.raw.id.Name, Key: hit.By, Rows: [2]any{row.Key, hit.Key}}
		}
		if err != nil {
			return Row[K, V]{}, err
		}
		row, found = Row[K, V]{hit.Key, hit.Value}, true
	}

	if !found {
		return row, skiff.ErrNotFound
	}
	return row, nil
}

func (x *Index[I, K, V]) count(tx *skiff.Tx, r entryRange) (int64, error) {
	if x.table.hidesExpired() {
		return countItems(x.hits(tx, r), r.limit)
	}
	return countItems(x.raw.entries(tx, r), r.limit)
}

// countItems counts up to limit, unless that is 0. As in Table.Count, a row that does not decode counts.
func countItems[T any](items iter.Seq2[T, error], limit int) (n int64, _ error) {
	for _, err := range items {
		if err != nil && !errors.As(err, new(*DecodeError)) {
			return 0, err
		}
		n++
		if n == int64(limit) {
			break
		}
	}
	return n, nil
}

// scan runs hits in a view of its own. It starts over if it loses the view before the first hit.
func (x *Index[I, K, V]) scan(ctx context.Context, r entryRange) iter.Seq2[Hit[I, K, V], error] {
	return func(yield func(Hit[I, K, V], error) bool) {
		var started, stopped bool
		var failure error
		err := x.raw.view(ctx, r, func(tx *skiff.Tx) error {
			if started { // View has lost its snapshot, and must not repeat the loop
				return failure
			}

			failure = nil
			for hit, err := range x.hits(tx, r) {
				if err != nil && !errors.As(err, new(*DecodeError)) {
					failure = err
					break
				}
				started = true
				if stopped = !yield(hit, err); stopped {
					break
				}
			}
			return failure
		})

		if started {
			err = failure
		}
		if err != nil && !stopped {
			yield(Hit[I, K, V]{}, err)
		}
	}
}
