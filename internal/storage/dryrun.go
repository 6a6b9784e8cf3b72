package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/table"
)

// goleveldb cannot abort a compaction, and one that fills the disk stops the node. Samples cannot
// bound its output, because a value's compressed size depends on its neighbors. So a merge that
// fits only by dropping garbage first runs without writing.

// errTooLarge ends a dry run early.
var errTooLarge = errors.New("the merge's output exceeds its limit")

// dryRun is the result of [Store.dryRunMerge].
type dryRun struct {
	size          int64  // of the output, in bytes
	largestSaving int64  // the most bytes that compression saved on one value
	lastKey       []byte // of the input
}

// margin returns how many more bytes the real merge may write. An eighth is for the writes during the
// merge. The real merge also adds the memtable and drops tombstones, so some values get other
// neighbors, and may no longer compress. The largest saving covers one such value. The margin is not a
// bound: it can be too small if the memtable has a new neighbor for most values. See overrunMarker.
func (d dryRun) margin() int64 { return d.size/8 + d.largestSaving }

// dryRunMerge merges the tables of levels 0 and 1 as goleveldb would without snapshots, and discards
// the output. It keeps all tombstones, which the deeper levels may need. It fails as soon as the
// output exceeds limit bytes.
func (s *Store) dryRunMerge(limit int64) (result dryRun, err error) {
	o := *s.options
	o.Comparer = tableOrder{comparer.DefaultComparer}

	var inputs []iterator.Iterator
	for _, t := range s.Tables() {
		if t.Level >= firstDeepLevel {
			continue
		}

		fd := storage.FileDesc{Type: storage.TypeTable, Num: t.Number}
		file, err := s.files.Open(fd)
		if err != nil {
			return dryRun{}, err
		}
		defer func() { _ = file.Close() }() // nothing was written
		if err := checkFooter(file, fd); err != nil {
			return dryRun{}, err
		}

		reader, err := table.NewReader(countingReader{file, &s.samples.bytesRead}, t.Size, fd, nil, nil, &o)
		if err != nil {
			return dryRun{}, err
		}
		inputs = append(inputs, reader.NewIterator(nil, nil))
	}

	entries := iterator.NewMergedIterator(inputs, o.Comparer, true)
	defer entries.Release()
	output := table.NewWriter(io.Discard, &o, nil, 0)
	for entries.Next() {
		key := entries.Key()[:len(entries.Key())-keyTrailer]
		if bytes.Equal(key, result.lastKey) {
			continue // an older entry of the same key
		}
		result.lastKey = append(result.lastKey[:0], key...)

		entriesBefore, bytesBefore := output.EntriesLen(), output.BytesLen()
		if err := s.appendUnlessObsolete(output, entries.Key(), entries.Value()); err != nil {
			return dryRun{}, err
		}

		if output.EntriesLen() > entriesBefore {
			written := output.BytesLen() - bytesBefore // a large value ends its block, so it is written at once
			result.largestSaving = max(result.largestSaving, int64(len(entries.Value())-written))
		}

		if int64(output.BytesLen()) > limit {
			return dryRun{}, errTooLarge
		}
	}

	err = cmp.Or(entries.Error(), output.Close())
	result.size = int64(output.BytesLen())
	return result, err
}

// appendUnlessObsolete appends the newest entry that the tables have of a key, unless the memtable
// has replaced it. The key includes its trailer.
func (s *Store) appendUnlessObsolete(output *table.Writer, key, value []byte) error {
	if s.ctx.Err() != nil {
		return leveldb.ErrClosed
	}
	if !isTombstone(key) {
		// The keys ascend, so the block cache saves most reads.
		if obsolete, err := s.isObsolete(key[:len(key)-keyTrailer], value, nil); obsolete || err != nil {
			return err
		}
	}
	return output.Append(key, value)
}

// tableOrder is goleveldb's order of the keys in a table, which have trailers: by key, and then the
// newest first.
type tableOrder struct{ comparer.Comparer }

// Compare implements comparer.Comparer.
func (tableOrder) Compare(a, b []byte) int {
	i, j := len(a)-keyTrailer, len(b)-keyTrailer
	return cmp.Or(
		bytes.Compare(a[:i], b[:j]),
		cmp.Compare(binary.LittleEndian.Uint64(b[j:]), binary.LittleEndian.Uint64(a[i:])),
	)
}
