package table

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Row is a key with its value.
type Row[K, V any] struct {
	Key   K
	Value V
}

// Range selects the rows of a scan. The zero value selects all, in ascending order.
type Range[K any] struct {
	// From is the inclusive lower bound and To the exclusive upper bound, also with Reverse. nil
	// means unbounded. Write a bound as new("m") or new(uint64(7)).
	From, To *K
	// Prefix selects keys whose encoding begins with it: the start of a string, or the day of a
	// time. It does not include the table's prefix. In a [PairRange], it applies to Second.
	Prefix string
	// Reverse returns the rows in descending order.
	Reverse bool
	// Limit is the maximum number of rows, including those that do not decode. 0 means no limit.
	//
	// With a limit of up to 2,000, a client's [Table.Scan] fetches that many rows in its first round
	// trip, or about 512 KiB if they are larger. A loop that breaks early has still fetched them all.
	Limit int

	first      string // from PairRange: the encoding that precedes Prefix
	firstErr   error  // from PairRange: why First does not encode
	includesTo bool   // from Equal
}

// Equal returns the range of one key. In an [Index], many rows can have that key.
func Equal[K any](key K) Range[K] { return Range[K]{From: &key, To: &key, includesTo: true} }

// dependsOnOrder reports whether the result of r depends on how the keys sort.
func (r Range[K]) dependsOnOrder() bool {
	return r.From != nil || r.To != nil || r.keyPrefix() != "" || r.Reverse || r.Limit != 0
}

// refuseLimit returns an error if a range for a deletion has a limit. Ignoring it would delete more
// than the caller has asked for.
func (r Range[K]) refuseLimit() error {
	if r.Limit != 0 {
		return &skiff.OptionError{
			Field:  "Range.Limit",
			Reason: "is not supported by DeleteRange; scan the rows and delete each",
		}
	}
	return nil
}

// rawRow is an iterator that is positioned at a row. The slices are valid until the next step.
type rawRow interface {
	Key() []byte
	Value() []byte
}

// walk visits the encoded rows in a range, except those that the table hides. If after is not nil, it
// visits only the rows that follow that key. open creates the iterator. An error is the last item.
func (t *Table[K, V]) walk(
	ctx context.Context, r Range[K], after *K, open func(*util.Range) iterator.Iterator,
) iter.Seq2[rawRow, error] {
	keys, err := t.encodeRange(r, after)
	return func(yield func(rawRow, error) bool) {
		if err != nil {
			yield(nil, err)
			return
		}

		it := open(keys)
		defer it.Release()
		move, laterMove := it.First, it.Next
		if r.Reverse {
			move, laterMove = it.Last, it.Prev
		}

		current := rawRow(it)
		for n := 0; r.Limit == 0 || n < r.Limit; {
			if !move() {
				break
			}
			move = laterMove

			if ctx.Err() != nil { // a node's own iterator does not check it
				yield(nil, &skiff.Error{Op: "scan", Kind: skiff.ErrNotApplied, Err: contextCause(ctx)})
				return
			}
			if t.hidesExpired() && t.hidesEncoded(it.Key(), it.Value()) {
				continue // without counting it: callers take a short page for the last one
			}

			n++
			if !yield(current, nil) {
				return
			}
		}

		if err := it.Error(); err != nil {
			yield(nil, err)
		}
	}
}

// rows decodes the rows of a walk.
func (t *Table[K, V]) rows(walk iter.Seq2[rawRow, error], observe rowObserver) iter.Seq2[Row[K, V], error] {
	return func(yield func(Row[K, V], error) bool) {
		for current, err := range walk {
			var row Row[K, V]
			if err == nil {
				row, err = t.decodeRow(bytes.Clone(current.Key()), bytes.Clone(current.Value()))
			}
			if err == nil {
				observe(current.Key(), current.Value())
			}

			if !yield(row, err) {
				return
			}
		}
	}
}

func countRows(walk iter.Seq2[rawRow, error]) (n int64, _ error) {
	for _, err := range walk {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}

// encodeRange returns the database keys that r selects: those within its bounds and its prefix. A
// non-nil after narrows that to the keys which follow *after in the direction of the scan.
func (t *Table[K, V]) encodeRange(r Range[K], after *K) (*util.Range, error) {
	switch {
	case t.err != nil:
		return nil, t.err
	case r.firstErr != nil:
		return nil, t.rejection("encode a key of", r.firstErr)
	case strings.Contains(r.keyPrefix(), pairPlaceholder):
		return nil, t.rejection("select a range of", errCopiedPrefix)
	case r.Limit < 0:
		return nil, &skiff.OptionError{Field: "Range.Limit", Reason: fmt.Sprintf("is %d; use 0 for no limit", r.Limit)}
	case t.keyEmbedsTime && (r.dependsOnOrder() || after != nil):
		return nil, t.rejection("select a range of", errEmbeddedTime)
	}

	keys := util.BytesPrefix([]byte(t.prefix + r.first + r.keyPrefix()))
	from, errFrom := t.encodeBound(r.From)
	to, errTo := t.encodeBound(r.To)
	afterKey, errAfter := t.encodeBound(after)
	if err := cmp.Or(errFrom, errTo, errAfter); err != nil {
		return nil, err
	}

	if r.includesTo && to != nil {
		to = append(to, 0)
	}
	narrow(keys, from, to)
	narrowAfter(keys, afterKey, r.Reverse)
	return keys, nil
}

// narrowAfter narrows keys to those that follow after in a direction, unless after is nil.
func narrowAfter(keys *util.Range, after []byte, reverse bool) {
	if reverse {
		narrow(keys, nil, after)
	} else if after != nil {
		narrow(keys, append(after, 0), nil) // the least key that is greater
	}
}

func (t *Table[K, V]) encodeBound(key *K) ([]byte, error) {
	if key == nil {
		return nil, nil
	}
	return t.Key(*key)
}

// narrow intersects keys with a range whose nil bounds are unbounded.
func narrow(keys *util.Range, start, limit []byte) {
	if bytes.Compare(start, keys.Start) > 0 {
		keys.Start = start
	}
	if limit != nil && (keys.Limit == nil || bytes.Compare(limit, keys.Limit) < 0) {
		keys.Limit = limit
	}
	if keys.Limit != nil && bytes.Compare(keys.Start, keys.Limit) > 0 {
		keys.Limit = keys.Start // empty
	}
}
