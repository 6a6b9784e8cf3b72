package faults

import (
	"context"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

// rawTable returns a table whose rows are the keys and values of db, so that the operations of both
// share one history.
func rawTable(db *skiff.DB) *table.Table[[]byte, []byte] {
	return table.New[[]byte, []byte](db, "").WithKeys(table.Raw{}).WithValues(table.Raw{})
}

// successor returns the smallest key after key.
func successor(key []byte) []byte { return []byte(string(key) + "\x00") }

// rowRange returns the range that contains only key.
func rowRange(key []byte) table.Range[[]byte] {
	return table.Range[[]byte]{From: &key, To: new(successor(key))}
}

// valueReads are the ways to read a value, apart from DB.Get and DB.GetVersioned. For an absent key,
// they return no value, and either nil or leveldb.ErrNotFound.
var valueReads = []func(ctx context.Context, db *skiff.DB, key []byte) ([]byte, error){
	func(ctx context.Context, db *skiff.DB, key []byte) ([]byte, error) {
		values, err := db.GetMany(ctx, successor(key), key) // the first is absent
		if err != nil {
			return nil, err
		}
		return values[1], nil
	},
	func(ctx context.Context, db *skiff.DB, key []byte) ([]byte, error) {
		return rawTable(db).Get(ctx, key)
	},
	func(ctx context.Context, db *skiff.DB, key []byte) ([]byte, error) {
		rows, err := rawTable(db).GetMany(ctx, successor(key), key)
		if len(rows) == 0 {
			return nil, err
		}
		return rows[0].Value, err
	},
	func(ctx context.Context, db *skiff.DB, key []byte) ([]byte, error) {
		for row, err := range rawTable(db).Scan(ctx, rowRange(key)) {
			return row.Value, err
		}
		return nil, nil
	},
}

// presenceReads are the ways to find out whether a key exists, without reading its value.
var presenceReads = []func(ctx context.Context, db *skiff.DB, key []byte) (bool, error){
	func(ctx context.Context, db *skiff.DB, key []byte) (bool, error) {
		return db.WithContext(ctx).Has(key, nil)
	},
	func(ctx context.Context, db *skiff.DB, key []byte) (bool, error) {
		it := db.WithContext(ctx).NewKeyIterator(&util.Range{Start: key, Limit: successor(key)}, nil)
		defer it.Release()
		present := it.Next()
		return present, it.Error()
	},
	func(ctx context.Context, db *skiff.DB, key []byte) (bool, error) {
		return rawTable(db).Has(ctx, key)
	},
	func(ctx context.Context, db *skiff.DB, key []byte) (bool, error) {
		rows, err := rawTable(db).Count(ctx, rowRange(key))
		return rows > 0, err
	},
}

// readElsewhere reads a key on a random node, which may not yet have applied the client's last write.
// Its timeout is short, so that a partitioned node does not hold up the clients of the others.
func (cl *registerClient) readElsewhere(key int) {
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if cl.rnd.IntN(3) == 0 {
		cl.readValue(ctx, cl.anyDB(), key)
	} else {
		cl.readPresence(ctx, cl.anyDB(), key)
	}
}

// readValue records one of valueReads.
func (cl *registerClient) readValue(ctx context.Context, db *skiff.DB, key int) {
	read := valueReads[cl.rnd.IntN(len(valueReads))]
	call := cl.r.now()
	value, err := read(ctx, db, cl.r.register(key))
	cl.r.recordRead(cl.as, key, call, string(value), err)
}

// readPresence records one of presenceReads.
func (cl *registerClient) readPresence(ctx context.Context, db *skiff.DB, key int) {
	read := presenceReads[cl.rnd.IntN(len(presenceReads))]
	call := cl.r.now()
	present, err := read(ctx, db, cl.r.register(key))
	if !cl.r.answered(err) {
		return
	}
	cl.r.record(porcupine.Operation{
		ClientId: cl.as,
		Call:     call,
		Return:   cl.r.now(),
		Input:    registerInput{action: hasRegister, key: key},
		Output:   registerOutput{present: present},
	})
}
