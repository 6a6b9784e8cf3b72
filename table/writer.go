package table

import (
	"errors"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

var putDeclared = hook.Get[hook.Bulk[*bulk.Writer, *skiff.DB]]().PutDeclared

// Writer is a table within a [bulk.Run], see [Table.WithWriter]. It is safe for concurrent use.
type Writer[K, V any] struct {
	table  *Table[K, V]
	writer *bulk.Writer
}

// WithWriter returns the table within a [bulk.Run], whose writes are queued. Writes to several tables
// stay in order. The table keeps its own options, as with [Table.WithTx], so it must choose its own
// TTL if the run's handle has one. That handle does set the priority of the rows
// ([skiff.DB.InBackground]).
//
// If one batch writes a row twice, a watch may get only the last value; see [bulk.Writer]. It gets
// every value if all tables use the same *skiff.DB as Run, and none has an index or
// [Table.WithExpiry].
//
// A key or value that does not encode fails at once. It does not count as a write, and does not stop
// w, so check each error: Run does not report it. Unlike the failure of an earlier write, that error
// is no [*bulk.Error].
//
// To write several rows atomically, use [Table.WithTx] instead.
func (t *Table[K, V]) WithWriter(w *bulk.Writer) Writer[K, V] {
	return Writer[K, V]{table: t, writer: w}
}

// Put queues a write that sets the value of key. A queued write cannot be checked, so a row with a key
// of a unique index fails with [skiff.ErrRejected]; use [Table.PutAll].
func (w Writer[K, V]) Put(key K, value V) error {
	r, err := w.table.encodeRow(key, value)
	if err != nil {
		return err
	}
	if r.hasClaims() {
		return w.table.rejection("queue a row of", errors.New("it has a unique index; use PutAll"))
	}

	writer := w.writer.WithDB(until(w.table.db, r.deadline))
	if r.declared == nil {
		return writer.Put(r.key, r.value)
	}

	var declarations leveldb.Batch
	r.declarations(declarations.Put)
	return putDeclared(writer, r.key, r.value, recordsOf(w.table.db), &declarations)
}

// Delete queues a write that removes key.
func (w Writer[K, V]) Delete(key K) error {
	k, err := w.table.Key(key)
	if err != nil {
		return err
	}
	return w.writer.WithDB(w.table.db).Delete(k)
}
