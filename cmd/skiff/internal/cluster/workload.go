package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// workload generates the operations of a benchmark, on keys under its own prefix.
type workload struct {
	prefix          string
	keys, valueSize int
	batch, scan     int // puts per batch, and records per scan
}

// workloadOperations returns the names that operation accepts.
func workloadOperations() []string { return []string{"put", "get", "batch", "scan"} }

// operation returns an operation on random keys of db. It is safe for concurrent use.
func (w *workload) operation(name string, db *skiff.DB) func() error {
	value := w.value()
	switch name {
	case "put":
		return func() error { return db.Put(w.randomKey(), value, nil) }
	case "get":
		return func() error { _, err := db.Get(w.randomKey(), nil); return err }
	case "batch":
		return func() error { return w.writeBatch(db, value) }
	case "scan":
		return func() error { return w.scanFrom(db, w.randomKey()) }
	}
	panic("no operation " + name) // validated before
}

func (w *workload) key(i int) []byte { return fmt.Appendf(nil, "%s%09d", w.prefix, i) }

func (w *workload) randomKey() []byte { return w.key(rand.IntN(w.keys)) }

func (w *workload) value() []byte {
	value := make([]byte, w.valueSize)
	for i := range value {
		value[i] = byte(rand.Uint32())
	}
	return value
}

func (w *workload) writeBatch(db *skiff.DB, value []byte) error {
	batch := new(leveldb.Batch)
	for range w.batch {
		batch.Put(w.randomKey(), value)
	}
	return db.Write(batch, nil)
}

// scanFrom reads and discards up to w.scan records, starting at key.
func (w *workload) scanFrom(db *skiff.DB, key []byte) error {
	it := db.NewIterator(&util.Range{Start: key}, nil)
	defer it.Release()
	for n := 0; n < w.scan && it.Next(); n++ {
	}
	return it.Error()
}

// fill writes a value to each of the workload's keys.
func (w *workload) fill(ctx context.Context, db *skiff.DB) error {
	value := w.value()
	return w.writeAll(ctx, db, func(b *leveldb.Batch, key []byte) { b.Put(key, value) })
}

// clear deletes the workload's keys. Other keys under the prefix are left alone.
func (w *workload) clear(ctx context.Context, db *skiff.DB) error {
	return w.writeAll(ctx, db, (*leveldb.Batch).Delete)
}

// writeAll calls add for each of the workload's keys, and writes the results in batches of about 1
// MiB.
func (w *workload) writeAll(ctx context.Context, db *skiff.DB, add func(*leveldb.Batch, []byte)) error {
	recordSize := w.valueSize + len(w.prefix) + 20 // about 20 for the key's number and framing
	keysPerBatch := 1 + (1<<20)/recordSize
	for from := 0; from < w.keys; from += keysPerBatch {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		batch := new(leveldb.Batch)
		for i := from; i < min(from+keysPerBatch, w.keys); i++ {
			add(batch, w.key(i))
		}
		if err := db.Write(batch, nil); err != nil {
			return err
		}
	}
	return nil
}
