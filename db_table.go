package skiff

import (
	"context"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/tablehook"
)

func init() {
	tablehook.Register(tablehook.Hooks[*DB, *Tx, WatchOption]{
		Context:        func(tx *Tx) context.Context { return tx.tr.db.ctx },
		DeleteMatching: (*DB).deleteMatching,
		BeforeGet:      (*DB).beforeGet,
		BeforeScan:     (*DB).beforeScan,
		WarnOnce:       (*DB).warnOfTable,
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

// warnOfTable logs a warning, unless this node or client has already warned of that table.
func (db *DB) warnOfTable(table, msg string, err error) {
	if db != nil && db.handle.warnedTables.add(table) {
		db.handle.warn(err, msg, "table", table)
	}
}

// maxWarnedTables bounds the memory and the warnings of a program with a table per user.
const maxWarnedTables = 100

// tableSet is a bounded set of table prefixes. It is safe for concurrent use.
type tableSet struct {
	mu       sync.Mutex
	prefixes map[string]bool
}

// add adds a prefix. It returns false if the set already has it, or is full.
func (s *tableSet) add(prefix string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.prefixes[prefix] || len(s.prefixes) == maxWarnedTables {
		return false
	}
	if s.prefixes == nil {
		s.prefixes = map[string]bool{}
	}
	s.prefixes[prefix] = true
	return true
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
