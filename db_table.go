package skiff

import (
	"context"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/tablehook"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

func init() {
	tablehook.Register(tablehook.Hooks[*DB, *Tx, WatchOption]{
		Context:        func(tx *Tx) context.Context { return tx.tr.db.ctx },
		DeleteMatching: (*DB).deleteMatching,
		BeforeGet:      (*DB).beforeGet,
		BeforeScan:     (*DB).beforeScan,
		AddTable:       (*DB).addTable,
		SplitsChunks:   func(o *watchOptions) { o.splitsChunks = true },
		ResyncCursor:   resyncCursor,
	})
}

func (db *DB) beforeGet(key []byte) *DB {
	return db.withFirstRead(protocol.FirstRead{Method: protocol.MethodViewGet, Keys: [][]byte{key}})
}

func (db *DB) beforeScan(keys *util.Range, rows int, backward, keysOnly bool) *DB {
	return db.withFirstRead(client.FirstScan(*keys, rows, backward, keysOnly))
}

// maxKnownTables bounds the memory, and the time of addTable, in a program with a table per user.
const maxKnownTables = 256

// knownTables holds the first tables of a node or client. It is safe for concurrent use.
type knownTables struct {
	mu   sync.Mutex
	list []knownTable
}

type knownTable struct {
	tablehook.Table
	space keyspace.Space
}

// addTable records a table, unless it overlaps an earlier one.
func (db *DB) addTable(table tablehook.Table) (other tablehook.Table, overlaps bool) {
	known, added := &db.handle.tables, knownTable{table, db.space}
	known.mu.Lock()
	defer known.mu.Unlock()

	for _, earlier := range known.list {
		if earlier == added { // later tables were checked against it
			return other, false
		}
		if earlier.overlaps(added) {
			return earlier.Table, true
		}
	}

	if len(known.list) < maxKnownTables {
		known.list = append(known.list, added)
	}
	return other, false
}

// overlaps reports whether two tables have nested prefixes and different value types.
func (a knownTable) overlaps(b knownTable) bool {
	if a.Values == b.Values || a.space != b.space || a.Prefix == b.Prefix {
		return false
	}
	return strings.HasPrefix(a.Prefix, b.Prefix) || strings.HasPrefix(b.Prefix, a.Prefix)
}

// resyncCursor returns the cursor that a watch with WithResync starts at. For any other watch, it
// returns "".
func resyncCursor(options []WatchOption) string {
	var o watchOptions
	for _, option := range options {
		option(&o)
	}

	if !o.resync {
		return ""
	}
	return string(o.cursor)
}
