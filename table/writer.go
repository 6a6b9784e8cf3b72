package table

import "github.com/skiffdb/skiff/bulk"

// Writer is a table within a [bulk.Run], see [Table.WithWriter]. It is safe for concurrent use.
type Writer[K, V any] struct {
	table  *Table[K, V]
	writer *bulk.Writer
}

// WithWriter returns the table within a [bulk.Run], whose writes are queued. Writes to several tables
// stay in order, but a failure can separate a row from its index entry. The table keeps its own
// options, as with [Table.WithTx], so it must choose its own TTL if the run's handle has one. That
// handle does set the priority of the rows ([skiff.DB.InBackground]).
//
// If one batch writes a row twice, a watch may get only the last value; see [bulk.Writer]. It gets
// every value if all tables use the same *skiff.DB as Run, and none has [Table.WithExpiry].
//
// A key or value that does not encode fails at once. It does not count as a write, and does not stop
// w, so check each error: Run does not report it. Unlike the failure of an earlier write, that error
// is no [*bulk.Error].
//
// To write several rows atomically, use [Table.WithTx] instead.
func (t *Table[K, V]) WithWriter(w *bulk.Writer) Writer[K, V] {
	return Writer[K, V]{table: t, writer: w}
}

// Put queues a write that sets the value of key.
func (w Writer[K, V]) Put(key K, value V) error {
	k, v, err := w.table.encodeRow(key, value)
	if err != nil {
		return err
	}
	db := until(w.table.db, w.table.deadlineOf(value))
	return w.writer.WithDB(db).Put(k, v)
}

// Delete queues a write that removes key.
func (w Writer[K, V]) Delete(key K) error {
	k, err := w.table.Key(key)
	if err != nil {
		return err
	}
	return w.writer.WithDB(w.table.db).Delete(k)
}
