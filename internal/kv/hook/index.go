package hook

import (
	"context"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
)

// Written is a transaction's last write of a row. Value is nil for a deletion.
type Written struct {
	Row   string // the key without the table's prefix
	Value []byte
}

// Indexes has the functions of package skiff that secondary indexes need.
type Indexes[DB, Tx any] struct {
	// RequireLevel waits until the cluster has the feature level of indexes.
	RequireLevel func(db DB, ctx context.Context) error
	// ExplainNoRoom returns the error of a write that defines an index. If the cause is the number of
	// indexes, it adds those of the table that db may read.
	ExplainNoRoom func(db DB, ctx context.Context, index indexing.Index, refusal error) error
	// IsExtension reports whether db has another key space than the application's.
	IsExtension func(DB) bool
	// SameConnection reports whether two handles belong to the same node or client.
	SameConnection func(a, b DB) bool
	// SameRole reports whether two handles of one node or client have the same role.
	SameRole func(a, b DB) bool
	// Plain returns a handle with the connection and the role of db, and none of its other options.
	Plain func(db DB) DB
	// IsWritable reports whether a handle is neither closed nor read-only.
	IsWritable func(DB) bool
	// HandleOf returns the handle that has started a transaction.
	HandleOf func(Tx) DB
	// Go runs a task that the node or client of db cancels, and waits for, when it shuts down.
	Go func(db DB, task func(context.Context))
	// Shared returns the map in which package table keeps its state for the node or client of db.
	Shared func(db DB) *sync.Map

	// View is DB.View for a function that allows RestartAfter.
	View func(db DB, ctx context.Context, fn func(Tx) error) error
	// RestartAfter makes Update or this View discard the attempt, call wait, and run its function on a
	// new snapshot. It returns the error for the interrupted read. It does nothing, and returns nil, in
	// DB.View, with stale reads, and if the call has waited for that index before.
	RestartAfter func(tx Tx, index indexing.Index, wait func(context.Context)) error

	// ReadSnapshot reads keys of keyspace.IndexExtension and then of the application, in one request.
	ReadSnapshot func(tx Tx, records, rows [][]byte, untracked int) ([]txn.Versioned, error)

	// These, like ReadSnapshot, are the methods of txn.Transaction. They use the key space of tx.
	SnapshotKeys    func(tx Tx, keys *util.Range, limit int) ([][]byte, error)
	SnapshotVersion func(Tx) (uint64, error)
	HasWrites       func(Tx) bool
	HasRead         func(tx Tx, key []byte) bool
	HasWritten      func(tx Tx, key []byte) bool
	WritesSince     func(tx Tx, position int, prefix string) (rows []Written, next int)
	State           func(tx Tx, key any, create func() any) any
}

// Bulk has the function of package bulk that secondary indexes need.
type Bulk[Writer, DB any] struct {
	// PutDeclared is Writer.Put for a row with index declarations, which the handle records writes.
	// They count as one write, and are committed together.
	PutDeclared func(w Writer, key, value []byte, records DB, declarations *leveldb.Batch) error
}
