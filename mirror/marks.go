package mirror

import (
	"encoding/binary"
	"errors"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// By default, goleveldb skips a corrupt or unwritten part of its journal, and applies the batches
// behind it. A mirror's position would then be ahead of its data. The caller opens the database, so
// the mirror cannot choose stricter options, and has to find such a hole in the data itself.
//
// Batch n of a mirror therefore puts the mark n, and deletes the mark n-1. An intact database has
// one mark. If batch 7 is lost and batch 9 is the last, it has the marks 6 and 9.

// markPrefix is the key prefix of all marks. It sorts right before recordPrefix.
const markPrefix = "\x00skiff/mirror."

// counterKey holds the number of a mirror's latest mark, and is the prefix of its marks' keys.
func counterKey(into []byte) []byte {
	return append(binary.AppendUvarint([]byte(markPrefix), uint64(len(into))), into...)
}

func markKey(into []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(counterKey(into), n) }

// levelReader is a goleveldb database or snapshot.
type levelReader interface {
	Get(key []byte, o *opt.ReadOptions) ([]byte, error)
	NewIterator(keys *util.Range, o *opt.ReadOptions) iterator.Iterator
}

// marksOf returns the keys of a mirror's marks.
func marksOf(db levelReader, into []byte) (keys [][]byte, err error) {
	it := db.NewIterator(&util.Range{Start: markKey(into, 0), Limit: util.BytesPrefix(counterKey(into)).Limit}, nil)
	defer it.Release()
	for it.Next() {
		keys = append(keys, append([]byte{}, it.Key()...))
	}
	return keys, it.Error()
}

// noteLostWrites marks a record as incomplete if the database has lost a batch of its mirror. The
// next run then compares both sides, and Promote refuses the copy.
func noteLostWrites(db levelReader, r *record) error {
	marks, err := marksOf(db, r.Into)
	r.Copying = r.Copying || len(marks) > 1
	return err
}

// writeMarked writes a batch of a mirror with its next mark. The caller holds l.mu.
func (l *levelTarget) writeMarked(data *leveldb.Batch, into []byte) error {
	last, err := l.lastMark(into)
	if err != nil {
		return err
	}

	data.Delete(markKey(into, last))
	putMark(data, into, last+1)
	return l.db.Write(data, nil) // no sync needed: a lost suffix of the batches leaves an older, valid copy
}

func putMark(b *leveldb.Batch, into []byte, n uint64) {
	b.Put(markKey(into, n), nil)
	b.Put(counterKey(into), binary.BigEndian.AppendUint64(nil, n))
}

// lastMark returns the number of a mirror's latest mark. It creates the first mark, and flushes it:
// a hole that includes that mark would leave no trace.
func (l *levelTarget) lastMark(into []byte) (uint64, error) {
	counter, err := l.db.Get(counterKey(into), nil)
	if len(counter) == 8 {
		return binary.BigEndian.Uint64(counter), nil
	}
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		return 0, err
	}

	var first leveldb.Batch
	putMark(&first, into, 0)
	if err := l.db.Write(&first, nil); err != nil {
		return 0, err
	}
	return 0, l.flush(into)
}

// flush moves all writes from the journal into tables, where corruption is an error. goleveldb does
// so only if the memtable has a key of the range, so a mark must have been written just before.
func (l *levelTarget) flush(into []byte) error {
	return l.db.CompactRange(*util.BytesPrefix(counterKey(into)))
}

// deleteMarks adds the deletion of all marks of a mirror to a batch.
func (l *levelTarget) deleteMarks(b *leveldb.Batch, into []byte) error {
	marks, err := marksOf(l.db, into)
	for _, key := range marks {
		b.Delete(key)
	}
	return err
}

// deleteMetadata deletes a mirror's record and marks, atomically with the writes in b. Nothing can
// show a hole afterwards, so it flushes the copy first. The caller holds l.mu.
func (l *levelTarget) deleteMetadata(b *leveldb.Batch, into []byte) error {
	if err := l.writeMarked(new(leveldb.Batch), into); err != nil {
		return err
	}
	if err := l.flush(into); err != nil {
		return err
	}

	if err := l.deleteMarks(b, into); err != nil {
		return err
	}
	b.Delete(counterKey(into))
	b.Delete(recordKey(into))
	return l.db.Write(b, &opt.WriteOptions{Sync: true})
}
