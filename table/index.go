package table

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

var indexHooks = hook.Get[hook.Indexes[*skiff.DB, *skiff.Tx]]()

// Index is a secondary index of a table, with keys of type I. It is safe for concurrent use, and
// needs no closing.
//
// A read through it returns what a filtered scan of the table would return from the same snapshot,
// whoever has written the rows. A writer without the index, such as an older program or "skiff put",
// leaves its rows unindexed. A program with the index adds them in the background, if one of its roles
// may read and write the table. That ignores the other options of its handles, such as [skiff.DB.While].
// Reads evaluate the remaining rows, and keep a result of up to 64 MiB until one of them changes.
//
// With over 512 such rows, a read first waits while they are being added, for at most half of its
// remaining time. [skiff.DB.Update] then runs its function again. Stale reads and [skiff.DB.View]
// never wait. A [Table.Update] that queues behind a waiting one for the same row cannot shorten that wait.
//
// A transaction that reads the index conflicts with each write of such a writer, so a busy one can
// starve it. In that case, read the index outside the transaction.
//
// A row that does not decode has no index keys. If a program that can decode it has indexed it, a
// read that finds it returns a [*DecodeError]. If the index function panics on a row, reads fail with
// [skiff.ErrRejected] until that row is replaced or deleted.
//
// Reads use the table's handle, and need the read permission for the table's whole prefix.
type Index[I, K, V any] struct {
	table  *Table[K, V]
	keysOf func(K, V) []I
	keys   *Table[I, struct{}] // only encodes keys and ranges
	raw    *rawIndex
}

// OpenIndex returns the table's index with this name. If the cluster lacks it, OpenIndex builds it
// first, while writes continue. An interrupted build resumes at the next call, in any process, and
// several processes may build at once. A build needs the read and write permissions for the table.
//
// keys returns the index keys of a row, of a type of [Ordered]. With no keys, the row is not in the
// index. A [Pair] makes a composite key. keys may be called concurrently, and must depend only on its
// arguments. A write fails with [skiff.ErrRejected] for over 128 keys, a key of over 1 KiB, or over
// 32 KiB of keys, where each counts with the row's key. A read-modify-write of a row that already
// exceeds these limits succeeds if it adds no key. A table can have 16 indexes, and a cluster 1,024.
//
// From now on, the copies of t maintain the index. So do all tables with its prefix on the same node
// or client, whatever their role is. A table that has opened the name itself keeps its own function.
// Set the codecs and [Table.WithExpiry] first: a write that the index would misread without them fails
// with [skiff.ErrRejected].
//
// # Changing the function
//
// If keys changes its result for any row, give the index a new name. In a rolling deploy, finish each
// of these steps before the next: open both indexes; read the new one; open only the new one; call
// [DropIndex] for the old one.
//
// Under the old name, calls fail with [skiff.ErrRejected] where they notice the difference. OpenIndex
// compares a sample of the rows. Reads compare each row that they return, and read-modify-writes each
// row that they replace. A change that affects only other rows goes unnoticed, and reads then miss
// those rows under their new keys. [Index.Verify] compares all rows.
func OpenIndex[I, K, V any](
	ctx context.Context, t *Table[K, V], name string, keys func(K, V) []I,
) (*Index[I, K, V], error) {
	return openIndex(ctx, t, name, keys, false /* unique */)
}

// OpenUnique is like [OpenIndex], and also refuses a write that would give a row an index key of
// another row. The error is a [*DuplicateError]. The check reads the index, so writers need the read
// permission. A row past its [Table.WithExpiry] deadline holds no keys, and a row that shares a key
// cannot extend its deadline.
//
// A table with other types on the same node or client cannot write a row that the index does not
// decode; the error is [skiff.ErrRejected]. Only a view (see [New]) can, and that row is not checked.
//
// Writers without the index are never refused. If they create a duplicate, [Index.Get] reports it.
// So does the first build: correct one of the two rows and call OpenUnique again, or call [DropIndex].
func OpenUnique[I, K, V any](
	ctx context.Context, t *Table[K, V], name string, keys func(K, V) []I,
) (*Index[I, K, V], error) {
	return openIndex(ctx, t, name, keys, true /* unique */)
}

func openIndex[I, K, V any](
	ctx context.Context, t *Table[K, V], name string, keys func(K, V) []I, unique bool,
) (*Index[I, K, V], error) {
	id, err := t.indexID(ctx, name)
	if err != nil {
		return nil, err
	}

	// Otherwise the index of an empty table would open, and then refuse every row.
	_, err = Ordered[I]{}.Encode(*new(I))
	if unsupported, ok := errors.AsType[keyTypeError](err); ok {
		return nil, indexRejection(id, fmt.Errorf("%w; convert the index keys to one of these", unsupported))
	}

	x := &Index[I, K, V]{table: t, keysOf: keys, keys: New[I, struct{}](nil, t.prefix)}
	x.raw = &rawIndex{
		id:      id,
		db:      t.db,
		unique:  unique,
		expires: t.hidesExpired(),
		types:   t.rowTypes(),
		rows:    x,
		catchUp: catchUpOf(t.db, id),
	}
	x.raw.remainder = x.raw.catchUp.remainderOf(t.keys, t.values)
	x.raw.lastCheck.Store(time.Now().UnixNano())
	if err := x.raw.build(ctx); err != nil {
		return nil, err
	}

	// A role that may only write rows cannot compare them, and needs no comparison.
	state, err := x.raw.compareSample(ctx)
	if err != nil && (unique || !errors.Is(err, skiff.ErrDenied)) {
		return nil, err
	}

	t.bindIndex(id, x.raw)
	x.raw.catchUp.offer(t.db)
	if x.raw.hasLargeBacklog(state) && x.raw.catchUp.start(x.raw, t.db) {
		x.raw.catchUp.wait(ctx)
	}
	return x, nil
}

// DropIndex deletes an index, if it exists. After an error, call it again. In other programs that
// have the index open, reads through it then fail with [skiff.ErrRejected]. If it is unique, so do
// their writes that must check a key. Such a program must open the index again, even if another one
// has rebuilt it.
func DropIndex[K, V any](ctx context.Context, t *Table[K, V], name string) error {
	id, err := t.indexID(ctx, name)
	if err != nil {
		return err
	}

	if err := dropIndex(ctx, maintenanceHandle(t.db), id); err != nil {
		return err
	}
	t.bindIndex(id, nil)
	indexHooks.Shared(t.db).Delete(id) // its catch-up
	return nil
}

// Verify compares all rows with the index function, which takes a scan of the table. It fails with
// [skiff.ErrRejected] at the first row that another function has indexed, or on which this one panics.
func (x *Index[I, K, V]) Verify(ctx context.Context) error { return x.raw.compareAll(ctx) }

// DuplicateError means that two rows have, or would have, the same index key. It matches
// [skiff.ErrConflict], except in [Table.CompareAndSwap].
type DuplicateError struct {
	Index string
	Key   any // the index key, of the index's type I
	// Rows are the keys of the two rows, of the table's type K. After a refused write, the first is
	// the row that has the index key.
	Rows [2]any
}

func (e *DuplicateError) Error() string {
	return fmt.Sprintf("table: index %q: key %.200q belongs to both row %.200q and row %.200q",
		e.Index, fmt.Sprint(e.Key), fmt.Sprint(e.Rows[0]), fmt.Sprint(e.Rows[1]))
}

// Unwrap returns [skiff.ErrConflict].
func (e *DuplicateError) Unwrap() error { return skiff.ErrConflict }

// Hit is a row with the index key by which it was found.
type Hit[I, K, V any] struct {
	By    I
	Key   K
	Value V
}

// Get returns the row with an index key, or [skiff.ErrNotFound]. If several rows have the key, the
// error is a [*DuplicateError].
func (x *Index[I, K, V]) Get(ctx context.Context, by I) (row Row[K, V], err error) {
	entries := x.encodeRange(Equal(by), nil)
	err = x.raw.view(ctx, entries, func(tx *skiff.Tx) (err error) {
		row, err = x.get(tx, entries)
		return err
	})
	return row, err
}

// Count returns the number of hits that [Index.Scan] would return. It reads the rows only with
// [Table.WithExpiry].
func (x *Index[I, K, V]) Count(ctx context.Context, r Range[I]) (n int64, err error) {
	entries := x.encodeRange(r, nil)
	err = x.raw.view(ctx, entries, func(tx *skiff.Tx) (err error) {
		n, err = x.count(tx, entries)
		return err
	})
	return n, err
}

// Scan returns the rows with an index key in a range, such as [Equal] or [PairRange]. They come in the
// order of their index keys, and then of their own keys. A row comes once for each of its index keys
// in the range. Snapshots and errors are as in [Table.Scan].
func (x *Index[I, K, V]) Scan(ctx context.Context, r Range[I]) iter.Seq2[Hit[I, K, V], error] {
	return x.scan(ctx, x.encodeRange(r, nil))
}

// ScanAfter is [Index.Scan] for the hits that follow one with these keys, which need not exist. For
// pagination, pass By and Key of a page's last hit, and the same range.
func (x *Index[I, K, V]) ScanAfter(ctx context.Context, by I, key K, r Range[I]) iter.Seq2[Hit[I, K, V], error] {
	return x.scan(ctx, x.encodeRange(r, &Hit[I, K, V]{By: by, Key: key}))
}

// IndexTx is an index within a transaction, see [Index.WithTx]. It sees the transaction's own writes.
type IndexTx[I, K, V any] struct {
	index *Index[I, K, V]
	tx    *skiff.Tx
	err   error // the error of WithTx; tx is then nil
}

// WithTx returns the index within a transaction, like [Table.WithTx].
func (x *Index[I, K, V]) WithTx(tx *skiff.Tx) IndexTx[I, K, V] {
	bound, err := tx.WithDB(x.table.db)
	return IndexTx[I, K, V]{index: x, tx: bound, err: err}
}

// Get is [Index.Get] within the transaction.
func (t IndexTx[I, K, V]) Get(by I) (Row[K, V], error) {
	return t.index.get(t.tx, t.encodeRange(Equal(by), nil))
}

// Count is [Index.Count] within the transaction.
func (t IndexTx[I, K, V]) Count(r Range[I]) (int64, error) {
	return t.index.count(t.tx, t.encodeRange(r, nil))
}

// Scan is [Index.Scan] within the transaction. A loop does not see the writes made after it started.
func (t IndexTx[I, K, V]) Scan(r Range[I]) iter.Seq2[Hit[I, K, V], error] {
	return t.index.hits(t.tx, t.encodeRange(r, nil))
}

// ScanAfter is [Index.ScanAfter] within the transaction.
func (t IndexTx[I, K, V]) ScanAfter(by I, key K, r Range[I]) iter.Seq2[Hit[I, K, V], error] {
	return t.index.hits(t.tx, t.encodeRange(r, &Hit[I, K, V]{By: by, Key: key}))
}

func (t IndexTx[I, K, V]) encodeRange(r Range[I], after *Hit[I, K, V]) entryRange {
	if t.err != nil {
		return entryRange{err: t.err}
	}
	return t.index.encodeRange(r, after)
}
