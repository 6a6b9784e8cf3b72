package data

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// maxPrefixes bounds the work of a sizeQuery. Each prefix costs about five requests.
const maxPrefixes = 1000

// sizeQuery finds the largest prefixes by best-first search. It takes the largest unexplored range
// of keys, measures the prefix in its middle, and queues the ranges on both sides. A range is at
// least as large as any prefix in it, so the search can stop when enough prefixes are as large as
// the largest range.
type sizeQuery struct {
	prefix    []byte // common prefix of all keys to measure
	separator []byte // not empty
	top       int    // the number of prefixes wanted
}

// sizeSource is the subset of skiff.DB that a sizeQuery uses.
type sizeSource interface {
	NewKeyIterator(*util.Range, *opt.ReadOptions) iterator.Iterator
	SizeOf([]util.Range) (leveldb.Sizes, error)
}

// diskUsage is the result of a sizeQuery. Sizes are in bytes.
type diskUsage struct {
	rows     []sizeRow // the largest first
	total    int64
	complete bool  // rows contains every prefix
	missed   int64 // if the search gave up, an upper bound for each prefix that is not in rows
}

// sizedRange is a key range with its estimated size. Its bounds never split a prefix.
type sizedRange struct {
	util.Range
	bytes int64
}

// run searches until it has found the q.top largest prefixes, has measured all prefixes, or has
// measured maxPrefixes of them. Each round takes the largest unexplored range, measures the prefix
// in its middle, and queues the ranges on both sides.
func (q sizeQuery) run(ctx context.Context, db sizeSource) (diskUsage, error) {
	all := util.BytesPrefix(q.prefix)
	it := db.NewKeyIterator(all, nil)
	defer it.Release()
	sizes, err := db.SizeOf([]util.Range{*all})
	if err != nil {
		return diskUsage{}, err
	}
	usage := diskUsage{rows: []sizeRow{}, total: sizes[0]}
	queue := []sizedRange{{*all, usage.total}} // the largest first
	for len(queue) > 0 {
		if err := ctx.Err(); err != nil {
			return diskUsage{}, err
		}
		next := queue[0]
		queue = queue[1:]
		first, last, ok := keysAtEnds(it, next.Range)
		switch {
		case !ok && it.Error() != nil:
			return diskUsage{}, it.Error()
		case !ok: // no keys
			continue
		case len(usage.rows) >= q.top && usage.rows[q.top-1].bytes >= next.bytes:
			return usage, nil // no remaining range can hold a larger prefix
		case len(usage.rows) == maxPrefixes:
			usage.missed = next.bytes
			return usage, nil
		case !it.Seek(midpoint(first, last)):
			return diskUsage{}, it.Error() // last is in the snapshot, so Seek can only fail by an error
		}
		parts := q.split(next.Range, it.Key(), first, last)
		if sizes, err = db.SizeOf(parts); err != nil {
			return diskUsage{}, err
		}
		usage.add(sizeRow{parts[0].Start, sizes[0]}) // parts[0] is the prefix in the middle
		for i := 1; i < len(parts); i++ {
			queue = append(queue, sizedRange{parts[i], sizes[i]})
		}
		slices.SortStableFunc(queue, func(a, b sizedRange) int { return cmp.Compare(b.bytes, a.bytes) })
	}
	usage.complete = true
	return usage, nil
}

// add inserts a row, keeping the rows sorted by descending size, then by prefix.
func (u *diskUsage) add(row sizeRow) {
	i, _ := slices.BinarySearchFunc(u.rows, row, func(a, b sizeRow) int {
		return cmp.Or(cmp.Compare(b.bytes, a.bytes), bytes.Compare(a.prefix, b.prefix))
	})
	u.rows = slices.Insert(u.rows, i, row)
}

// split divides r around the prefix of key. It returns the range of that prefix first, followed by
// the ranges before and after it, if they contain keys. first and last are the first and last key
// in r.
func (q sizeQuery) split(r util.Range, key, first, last []byte) []util.Range {
	key = bytes.Clone(key)
	// A key without the separator counts as a prefix of its own.
	middle := util.Range{Start: key, Limit: append(bytes.Clone(key), 0)}
	if i := bytes.Index(key[len(q.prefix):], q.separator); i >= 0 {
		middle = *util.BytesPrefix(key[:len(q.prefix)+i+len(q.separator)])
	}
	parts := []util.Range{middle}
	if bytes.Compare(first, middle.Start) < 0 {
		parts = append(parts, util.Range{Start: r.Start, Limit: middle.Start})
	}
	if middle.Limit != nil && bytes.Compare(last, middle.Limit) >= 0 {
		parts = append(parts, util.Range{Start: middle.Limit, Limit: r.Limit})
	}
	return parts
}

// keysAtEnds returns the first and last key in r. r must contain a key, unless it is the iterator's
// whole range. ok is false if there is no key, or if the iterator has failed.
func keysAtEnds(it iterator.Iterator, r util.Range) (first, last []byte, ok bool) {
	if !it.Seek(r.Start) {
		return nil, nil, false
	}
	first = bytes.Clone(it.Key())
	if r.Limit != nil && it.Seek(r.Limit) {
		ok = it.Prev()
	} else {
		ok = it.Last()
	}
	return first, bytes.Clone(it.Key()), ok
}

// midpoint returns a key between low and high, inclusive. It averages the 8 bytes that follow their
// common prefix.
func midpoint(low, high []byte) []byte {
	shared := 0
	for shared < min(len(low), len(high)) && low[shared] == high[shared] {
		shared++
	}
	var a, b [8]byte
	copy(a[:], low[shared:])
	copy(b[:], high[shared:])
	from, to := binary.BigEndian.Uint64(a[:]), binary.BigEndian.Uint64(b[:])
	if to-from < 2 {
		return low
	}
	return binary.BigEndian.AppendUint64(bytes.Clone(low[:shared]), from+(to-from)/2)
}
