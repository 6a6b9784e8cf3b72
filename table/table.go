// Package table stores Go values under typed keys. A [Table] is a key prefix with a codec for its
// keys and one for its values, like a bucket or a sublevel in other stores.
//
//	orders := table.New[uint64, Order](db, "order/")
//	err := orders.Put(ctx, 7, Order{Customer: "Ada"})
//	order, err := orders.Get(ctx, 7) // errors.Is(err, skiff.ErrNotFound)
//
// By default keys are text that sorts as their values do ([Ordered]) and values are [JSON], so the
// CLI and HTTP clients can read the rows. [Table.Update] is an atomic read-modify-write of one row,
// and [Table.WithTx] uses tables in a transaction. [OpenIndex] and [OpenUnique] add secondary
// indexes. There are no queries.
package table

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"reflect"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/table/internal/codec"
)

var hooks = hook.Get[hook.Tables[*skiff.DB, *skiff.Tx, skiff.WatchOption]]()

// Table is a sorted map from K to V, stored under a key prefix. It is safe for concurrent use, and
// needs no closing.
//
// Its methods return the errors of [skiff.DB], and two more: [skiff.ErrRejected] for a key or value
// that does not encode or could not be read back, and a [*DecodeError] for a stored row that does
// not decode.
//
// While the cluster has no quorum, its methods wait until their context is done. So give the context
// a deadline.
//
// # Unknown fields
//
// A row can have fields that V lacks, for example from a newer program in a rolling deploy. With
// the built-in codecs, a read-modify-write keeps them: [Table.Update], [Table.CompareAndSwap], and
// [Tx.Put] of a row that the transaction has read. It fails with [skiff.ErrRejected] where it
// cannot, as in a slice element that was changed.
//
// An unknown field belongs to its place in the row. It is deleted with the map entry, the element
// or the pointer around it, and is not copied with a value to another key or field. If an
// UnmarshalJSON method reads it into an exported field that V never writes, the call fails.
//
// To retire a field, replace the row: with [Table.Put], or with [Tx.Delete] and then Tx.Put.
type Table[K, V any] struct {
	db      *skiff.DB
	prefix  string
	keys    Codec[K]
	values  Codec[V]
	merging *codec.Codec // see mergingCodec
	updates *updater
	indexes *openIndexes       // shared by the copies
	expires *func(V) time.Time // see WithExpiry; a pointer, so that Table stays comparable
	err     error              // see checkOverlap; it fails all calls

	keyEmbedsTime bool // see timekey.go
}

// New returns the table whose keys begin with prefix. It reads and writes nothing. db is a node's
// or a client's handle, and its options apply, such as [skiff.DB.WithTTL].
//
// One table's prefix must not begin with another's, or its rows show up in the other's scans and
// watches: "order/" and "order-item/" are fine, "order/" and "order/item/" are not. If an earlier
// table of the same node or client overlaps in that way, and has another value type, all calls of
// the new table fail with [skiff.ErrRejected]. A table of any, []byte or json.RawMessage values is
// a view, and may overlap. Only the first 256 tables are remembered for this check.
//
// K is one of the types of [Ordered]. Other types need [Table.WithKeys], or calls fail.
func New[K, V any](db *skiff.DB, prefix string) *Table[K, V] {
	t := Table[K, V]{db: db, prefix: prefix, updates: newUpdater(db), indexes: new(openIndexes)}
	t.err = t.checkOverlap()
	return t.WithKeys(nil).WithValues(nil)
}

// WithDB returns a copy of the table that uses another handle, for example to give one row a TTL:
//
//	sessions.WithDB(db.WithTTL(time.Hour)).Put(ctx, id, session)
//
// The options of db replace those of the table's handle. The copy does not share the group commit
// of [Table.Update] with the original. It does share the indexes; if db belongs to another cluster,
// open them through the copy too.
func (t *Table[K, V]) WithDB(db *skiff.DB) *Table[K, V] {
	table := *t
	table.db = db
	table.updates = newUpdater(db)
	table.err = table.checkOverlap()
	return &table
}

// checkOverlap records the table on its node or client. It returns an error if a table with another
// value type shares some of its rows. Tables with the same prefix are versions of one table.
func (t *Table[K, V]) checkOverlap() error {
	if t.isView() || t.db == nil {
		return nil
	}

	values := codec.Indirect(reflect.TypeFor[V]())
	other, overlaps := hooks.AddTable(t.db, hook.Table{Prefix: t.prefix, Values: values})
	if !overlaps {
		return nil
	}
	return t.rejection("use", fmt.Errorf("it would share rows with table %q, whose values are %v, not %v; "+
		"one table's prefix must not begin with another's", other.Prefix, other.Values, values))
}

// isView reports whether the table's value type fits the rows of any table.
func (t *Table[K, V]) isView() bool {
	values := codec.Indirect(reflect.TypeFor[V]())
	return values.Kind() == reflect.Interface && values.NumMethod() == 0 ||
		values == reflect.TypeFor[[]byte]() || values == reflect.TypeFor[json.RawMessage]()
}

// WithKeys returns a copy of the table with another key codec; nil means [Ordered]. Rows sort by
// their encoded keys. Equal keys must encode to equal bytes, and different keys to different ones.
func (t *Table[K, V]) WithKeys(c Codec[K]) *Table[K, V] {
	table := *t
	table.keys = c
	if c == nil {
		table.keys = Ordered[K]{}
	}

	switch table.keys.(type) {
	case Ordered[K], *Ordered[K]:
		table.keyEmbedsTime = embedsTime(reflect.TypeFor[K]())
	default:
		table.keyEmbedsTime = false
	}
	return &table
}

// WithValues returns a copy of the table with another value codec, such as [StrictJSON], [Msgpack]
// or [Raw]; nil means [JSON].
func (t *Table[K, V]) WithValues(c Codec[V]) *Table[K, V] {
	table := *t
	table.values = c
	if c == nil {
		table.values = JSON[V]{}
	}
	table.merging = mergingCodec(table.values)
	return &table
}

// Get returns the value of key, or [skiff.ErrNotFound].
func (t *Table[K, V]) Get(ctx context.Context, key K) (V, error) {
	return t.get(key, func(k []byte) ([]byte, error) { return t.db.WithContext(ctx).Get(k, nil) }, ignoreRow)
}

// GetMany returns the rows that exist, in the order of the keys, from one snapshot. A client needs
// one round trip for a thousand small rows; see [skiff.DB.GetMany]. If a row cannot be decoded,
// GetMany returns only its [*DecodeError].
func (t *Table[K, V]) GetMany(ctx context.Context, keys ...K) ([]Row[K, V], error) {
	return t.getMany(keys, func(k ...[]byte) ([][]byte, error) { return t.db.GetMany(ctx, k...) }, ignoreRow)
}

// Has reports whether key exists. It fetches the value only with [Table.WithExpiry].
func (t *Table[K, V]) Has(ctx context.Context, key K) (bool, error) {
	if t.hidesExpired() {
		return existence(t.Get(ctx, key))
	}

	k, err := t.Key(key)
	if err != nil {
		return false, err
	}
	return t.db.WithContext(ctx).Has(k, nil)
}

// Put sets the value of key. It replaces the whole row, also the fields that V lacks.
func (t *Table[K, V]) Put(ctx context.Context, key K, value V) error {
	r, err := t.encodeRow(key, value)
	if err != nil {
		return err
	}

	if r.declared != nil {
		return t.putIndexed(ctx, r)
	}
	return until(t.db, r.deadline).WithContext(ctx).Put(r.key, r.value, nil)
}

// Insert sets the value of a new key. If the key exists, the error is [skiff.ErrConflict].
func (t *Table[K, V]) Insert(ctx context.Context, key K, value V) error {
	r, err := t.encodeRow(key, value)
	if err != nil {
		return err
	}

	if r.declared != nil {
		_, err = t.swapIndexed(ctx, r, 0)
	} else {
		_, err = until(t.db, r.deadline).PutIfAbsent(ctx, r.key, r.value)
	}
	if t.hidesExpired() && isVersionConflict(err) {
		_, err = t.replaceExpired(ctx, r, err)
	}
	return err
}

// Delete removes key. Deleting a key that does not exist is not an error.
func (t *Table[K, V]) Delete(ctx context.Context, key K) error {
	k, err := t.Key(key)
	if err != nil {
		return err
	}
	return t.db.WithContext(ctx).Delete(k, nil)
}

// DeleteRange removes the rows in a range, and returns their number, also with an error. It refuses
// r.Limit with [skiff.ErrRejected]. It never deletes a key that does not decode.
//
// Rows that are written concurrently may or may not be deleted, and concurrent calls can count the
// same row. A large range is deleted in several batches; see [skiff.DB.DeleteRange]. A caller that
// cannot allow that deletes the rows in [skiff.DB.Update], with [Table.WithTx].
func (t *Table[K, V]) DeleteRange(ctx context.Context, r Range[K]) (deleted int64, err error) {
	if err := r.refuseLimit(); err != nil {
		return 0, err
	}

	keys, err := t.encodeRange(r, nil)
	if err != nil {
		return 0, err
	}
	return hooks.DeleteMatching(t.db, ctx, keys, t.ownsKey)
}

// Count returns the number of rows in a range, at most r.Limit if that is set. It reads the keys of
// one snapshot and decodes nothing, so it is faster than a scan, but its time still grows with the
// number of rows. With [Table.WithExpiry], it decodes the values too.
func (t *Table[K, V]) Count(ctx context.Context, r Range[K]) (int64, error) {
	walk := t.walk(ctx, r, nil, func(keys *util.Range) iterator.Iterator {
		keysOnly := !t.hidesExpired()
		db := hooks.BeforeScan(t.db, keys, r.Limit, r.Reverse, keysOnly).WithContext(ctx)
		if keysOnly {
			return db.NewKeyIterator(keys, nil)
		}
		return db.NewIterator(keys, nil)
	})
	return reopen.Value(func() (int64, error) { return countRows(walk) })
}

// Scan returns the rows in a range, in key order. Each loop over the result reads one snapshot,
// taken when the loop begins, so the loop may write to the table.
//
// After a [*DecodeError] the loop can continue with the next row; Row.Key is set if only the value
// is invalid. Any other error is the last item. On a client, a loop can fail with
// [skiff.ErrViewLost] if it loses its node after the first row, or if it stalls for
// [skiff.Timing.ViewTimeout]. [Table.ScanAfter] can resume it on a new snapshot. A scan in
// [skiff.DB.View] starts over instead; see [Table.WithTx].
func (t *Table[K, V]) Scan(ctx context.Context, r Range[K]) iter.Seq2[Row[K, V], error] {
	return t.scan(ctx, r, nil)
}

// ScanAfter is [Table.Scan] for the rows that follow key in the direction of the scan: greater
// keys, or smaller ones with r.Reverse. key itself is excluded, and need not exist. For pagination,
// pass the last key of a page and the same range to get the next page.
func (t *Table[K, V]) ScanAfter(ctx context.Context, key K, r Range[K]) iter.Seq2[Row[K, V], error] {
	return t.scan(ctx, r, &key)
}

func (t *Table[K, V]) scan(ctx context.Context, r Range[K], after *K) iter.Seq2[Row[K, V], error] {
	return t.rows(restartUntilFirstRow(t.walk(ctx, r, after, func(keys *util.Range) iterator.Iterator {
		db := hooks.BeforeScan(t.db, keys, r.Limit, r.Reverse, false /* keysOnly */)
		return db.WithContext(ctx).NewIterator(keys, nil)
	})), ignoreRow)
}

// restartUntilFirstRow starts a walk again if it loses its view before it has yielded a row.
func restartUntilFirstRow(walk iter.Seq2[rawRow, error]) iter.Seq2[rawRow, error] {
	return func(yield func(rawRow, error) bool) {
		err := reopen.Do(func() error {
			started := false
			for row, err := range walk {
				if err != nil && !started {
					return err
				}
				started = true
				if !yield(row, err) {
					break
				}
			}
			return nil
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// Update atomically replaces the value of key with the result of fn, and returns that result. If
// the key does not exist, fn gets the zero value and found is false. If fn returns an error, the
// call writes nothing and returns that error unchanged. Other errors are the same as for
// [skiff.DB.Update]. If the row expires, the table's handle or [Table.WithExpiry] must say what
// becomes of its TTL; see [skiff.ErrTTLUnspecified].
//
// fn can return [Remove] to delete the row, or [Keep] to write nothing. With [skiff.StaleReads],
// only a write checks that fn saw the current row: Keep and fn's errors can rest on an old one.
//
// fn runs on the caller's goroutine, each time on a freshly decoded value. It may run several
// times, so it must have no side effects. If it calls Delete for its own key and returns nil, both
// calls succeed, and the row exists afterwards.
//
// Concurrent calls for one key through one Table use group commit, which makes hot keys fast. Their
// functions run in order of arrival, each on the result of the one before, in one transaction:
//   - A function that fails, panics or exits its goroutine is left out. One that takes over 100 ms
//     leaves the group, and continues alone as [skiff.DB.Update].
//   - Results and errors of functions are returned only after the commit. After a conflict, or if a
//     caller leaves before the commit is sent, the remaining callers' functions run again. After
//     [skiff.ErrTooLarge] each is retried alone.
//   - If ctx is done after fn has succeeded and before the commit has finished, the error is
//     [skiff.ErrUnknownOutcome]. It has no [skiff.Token] if other callers still wait for that
//     commit. If you need [skiff.DB.Resolve], use [skiff.DB.Update] with [Table.WithTx].
//   - Watches see only the last value of a group.
//   - A group closes after 1,024 calls, or when its functions have taken 250 ms in total. Further
//     calls form the next group.
func (t *Table[K, V]) Update(ctx context.Context, key K, fn func(value V, found bool) (V, error)) (V, error) {
	var zero, result V
	k, err := t.Key(key)
	if err != nil {
		return zero, err
	}

	var lastInput rowState // the input of the last run of fn
	applied, err := t.updates.update(ctx, k, func(old rowState) (rowState, error) {
		lastInput = old
		value, err := t.decodeStored(k, old)
		if err != nil {
			return rowState{}, err
		}

		if old.found && t.hides(value) {
			value = zero
			lastInput = rowState{}
		}

		result, err = fn(value, lastInput.found)
		switch {
		case err == Remove:
			result = zero
			return rowState{found: false}, nil // deletes the row
		case err != nil:
			return rowState{}, err
		}

		v, err := t.encodeValue(k, result)
		if err != nil {
			return rowState{}, err
		}

		var stored []byte
		if lastInput.found && t.merging != nil {
			stored = []byte(old.value)
		}
		r, err := t.newRow(k, v, result, stored, lastInput.bytes)
		return rowState{value: string(r.value), found: true, deadline: r.deadline, declared: r.declared}, err
	})

	if err == Keep {
		return t.decodeStored(k, lastInput) // again, since fn may have modified its argument
	}
	if !applied {
		return zero, err
	}
	return result, err
}

// decodeStored decodes the value in s, or returns the zero value if the row does not exist.
func (t *Table[K, V]) decodeStored(k []byte, s rowState) (zero V, _ error) {
	if !s.found {
		return zero, nil
	}
	return t.decodeValue(k, []byte(s.value))
}

// rowObserver gets the stored form of each row that a read returns. It must not keep the slices.
type rowObserver func(k, v []byte)

func ignoreRow(_, _ []byte) {}

// getMany encodes keys, fetches their values with read, and decodes those that exist.
func (t *Table[K, V]) getMany(
	keys []K, read func(...[]byte) ([][]byte, error), observe rowObserver,
) (rows []Row[K, V], err error) {
	encoded := make([][]byte, len(keys))
	for i, key := range keys {
		if encoded[i], err = t.Key(key); err != nil {
			return nil, err
		}
	}

	values, err := read(encoded...)
	if err != nil {
		return nil, err
	}

	for i, v := range values {
		if v == nil {
			continue
		}
		value, err := t.decodeValue(encoded[i], v)
		if err != nil {
			return nil, err
		}
		if !t.hides(value) {
			observe(encoded[i], v)
			rows = append(rows, Row[K, V]{keys[i], value})
		}
	}
	return rows, nil
}

// get encodes key, fetches its value with read, and decodes the value.
func (t *Table[K, V]) get(key K, read func(k []byte) ([]byte, error), observe rowObserver) (zero V, _ error) {
	k, err := t.Key(key)
	if err != nil {
		return zero, err
	}

	v, err := read(k)
	if err != nil {
		return zero, err
	}

	value, err := t.decodeValue(k, v)
	if err != nil {
		return zero, err
	}
	if t.hides(value) {
		return zero, skiff.ErrNotFound
	}

	observe(k, v)
	return value, nil
}
