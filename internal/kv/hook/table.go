package hook

import (
	"context"
	"reflect"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// Tables has the functions of package skiff that package table needs.
type Tables[DB, Tx, WatchOption any] struct {
	// Context returns the context of a transaction.
	Context func(Tx) context.Context
	// DeleteMatching is DB.DeleteRange for the keys that match accepts; nil accepts all. match may
	// see a key several times, and must not keep it.
	DeleteMatching func(db DB, ctx context.Context, keys *util.Range, match func(key []byte) bool) (int64, error)
	// BeforeScan returns a handle that opens its views together with that read, which saves a
	// client a round trip. rows is the scan's limit, or 0.
	BeforeScan func(db DB, keys *util.Range, rows int, backward, keysOnly bool) DB
	// AddTable records a table on the node or client of db. If an earlier table of that key space
	// has a nested prefix and another value type, it returns that table instead.
	AddTable func(db DB, table Table) (other Table, overlaps bool)
	// RememberRead records that a table has returned a row of a transaction. It copies its arguments.
	RememberRead func(tx Tx, key, value []byte)
	// RecallRead returns the current value of a key that the transaction has read, or nil if it has
	// not read the key, or the key is absent. remembered is false if RememberRead has run out of
	// space, and so any read may have counted. The caller owns the value.
	RecallRead func(tx Tx, key []byte) (value []byte, remembered bool, err error)
	// SplitsChunks tells a watch that its caller applies a snapshot's chunk row by row, and does
	// not see Commit.Covers.
	SplitsChunks WatchOption
	// ResyncCursor returns the cursor of After if the options include WithResync, and "" otherwise.
	ResyncCursor func([]WatchOption) string
}

// Table identifies a table within a key space.
type Table struct {
	Prefix string
	Values reflect.Type
}
