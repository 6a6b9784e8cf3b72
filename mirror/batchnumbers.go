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
// Batch n of a mirror therefore puts a key with the number n, and deletes the key of n-1. An intact
// database has one batch number. If batch 7 is lost and batch 9 is the last, it has 6 and 9.

// batchNumberPrefix is the key prefix of all batch numbers. It sorts right before recordPrefix.
const batchNumberPrefix = "\x00skiff/mirror."

// counterKey holds the number of a mirror's latest batch, and is the prefix of each batchNumberKey.
func counterKey(into []byte) []byte {
	return append(binary.AppendUvarint([]byte(batchNumberPrefix), uint64(len(into))), into...)
}

func batchNumberKey(into []byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64(counterKey(into), n)
}

// levelReader is a goleveldb database or snapshot.
type levelReader interface {
	Get(key []byte, o *opt.ReadOptions) ([]byte, error)
	NewIterator(keys *util.Range, o *opt.ReadOptions) iterator.Iterator
}

// storedBatchNumbers returns the keys of a mirror's batch numbers.
func storedBatchNumbers(db levelReader, into []byte) (keys [][]byte, err error) {
	numbers := &util.Range{Start: batchNumberKey(into, 0), Limit: util.BytesPrefix(counterKey(into)).Limit}
	it := db.NewIterator(numbers, nil)
	defer it.Release()
	for it.Next() {
		keys = append(keys, append([]byte{}, it.Key()...))
	}
	return keys, it.Error()
}

// noteLostWrites marks a record as incomplete if the database has lost a batch of its mirror. The
// next run then compares both sides, and Promote refuses the copy.
func noteLostWrites(db levelReader, r *record) error {
	numbers, err := storedBatchNumbers(db, r.Into)
	r.Copying = r.Copying || len(numbers) > 1
	return err
}

// writeNumbered writes a batch of a mirror with its next number. The caller holds l.mu.
func (l *levelTarget) writeNumbered(data *leveldb.Batch, into []byte) error {
	last, err := l.lastBatchNumber(into)
	if err != nil {
		return err
	}

	data.Delete(batchNumberKey(into, last))
	putBatchNumber(data, into, last+1)
	return l.db.Write(data, nil) // no sync needed: a lost suffix of the batches leaves an older, valid copy
}

func putBatchNumber(b *leveldb.Batch, into []byte, n uint64) {
	b.Put(batchNumberKey(into, n), nil)
	b.Put(counterKey(into), binary.BigEndian.AppendUint64(nil, n))
}

// lastBatchNumber returns the number of a mirror's latest batch. It creates the number 0, and
// flushes it: a hole that includes that number would leave no trace.
func (l *levelTarget) lastBatchNumber(into []byte) (uint64, error) {
	counter, err := l.db.Get(counterKey(into), nil)
	if len(counter) == 8 {
		return binary.BigEndian.Uint64(counter), nil
	}
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		return 0, err
	}

	var first leveldb.Batch
	putBatchNumber(&first, into, 0)
	if err := l.db.Write(&first, nil); err != nil {
		return 0, err
	}
	return 0, l.flush(into)
}

// flush moves all writes from the journal into tables, where corruption is an error. goleveldb does
// so only if the memtable has a key of the range, so a batch number must be written just before.
func (l *levelTarget) flush(into []byte) error {
	return l.db.CompactRange(*util.BytesPrefix(counterKey(into)))
}

// deleteBatchNumbers adds the deletion of all batch numbers of a mirror to a batch.
func (l *levelTarget) deleteBatchNumbers(b *leveldb.Batch, into []byte) error {
	numbers, err := storedBatchNumbers(l.db, into)
	for _, key := range numbers {
		b.Delete(key)
	}
	return err
}

// deleteMetadata deletes a mirror's record and batch numbers, atomically with the writes in b.
// Nothing can show a hole afterwards, so it flushes the copy first. The caller holds l.mu.
func (l *levelTarget) deleteMetadata(b *leveldb.Batch, into []byte) error {
	if err := l.writeNumbered(new(leveldb.Batch), into); err != nil {
		return err
	}
	if err := l.flush(into); err != nil {
		return err
	}

	if err := l.deleteBatchNumbers(b, into); err != nil {
		return err
	}
	b.Delete(counterKey(into))
	b.Delete(recordKey(into))
	return l.db.Write(b, &opt.WriteOptions{Sync: true})
}
