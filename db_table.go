package skiff

import (
	"context"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

func init() {
	hook.Register(hook.Tables[*DB, *Tx, WatchOption]{
		Context:        func(tx *Tx) context.Context { return tx.tr.db.ctx },
		DeleteMatching: (*DB).deleteMatching,
		BeforeScan:     (*DB).beforeScan,
		AddTable:       (*DB).addTable,
		RememberRead:   (*Tx).rememberRead,
		RecallRead:     (*Tx).recallRead,
		SplitsChunks:   func(o *watchOptions) { o.splitsChunks = true },
		ResyncCursor:   resyncCursor,
	})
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
	hook.Table
	space keyspace.Space
}

// addTable records a table, unless it overlaps an earlier one.
func (db *DB) addTable(table hook.Table) (other hook.Table, overlaps bool) {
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

// maxRememberedBytes bounds the rows that one transaction keeps in memory for its tables. A put of
// any further row reads that row again, which costs a client a round trip.
const maxRememberedBytes = 16 << 20

// rememberedRows holds the rows that tables have read in a transaction.
type rememberedRows struct {
	mu     sync.Mutex
	values map[string]string // by prefixed key
	size   int
	full   bool // a row did not fit
}

func (tx *Tx) rememberRead(key, value []byte) {
	if tx.readOnly {
		return
	}

	const overhead = 64 // of a map entry
	rows, name := &tx.tr.tableRows, string(tx.tr.space.Name(key))
	size := overhead + len(name) + len(value)

	rows.mu.Lock()
	defer rows.mu.Unlock()
	if _, known := rows.values[name]; known {
		return // the snapshot does not change, and recallRead prefers the transaction's own write
	}
	if rows.size+size > maxRememberedBytes {
		rows.full = true
		return
	}

	if rows.values == nil {
		rows.values = map[string]string{}
	}
	rows.values[name] = string(value)
	rows.size += size
}

func (tx *Tx) recallRead(key []byte) (value []byte, remembered bool, err error) {
	rows, name := &tx.tr.tableRows, tx.tr.space.Name(key)
	rows.mu.Lock()
	stored, remembered := rows.values[string(name)]
	full := rows.full
	rows.mu.Unlock()

	written := tx.tr.txn.HasWritten(name)
	switch {
	case remembered && !written:
		return []byte(stored), true, nil
	case remembered, full && (written || tx.tr.txn.HasRead(name)):
		if value, err = tx.Get(key); err == ErrNotFound {
			return nil, remembered, nil
		}
	}
	return value, remembered, err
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
