package access

import (
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// allowsInIndex reports whether a role that is not an admin may access records of a secondary index.
// They follow the permissions for the table. Unlike in a user extension, Write does not permit
// reading, because index keys come from the values of rows.
func (r *Role) allowsInIndex(n Need) bool {
	record, rows, ok := n.indexedRows()
	switch {
	case !ok:
		return false
	case record.Kind == indexing.KindDeclaration:
		return r.allows(Range(n.Right, rows))
	case record.Kind == indexing.KindDefinition && n.Right == Read: // writers need it to open the index
		return r.allows(Range(Read, rows)) || r.allows(Range(Create, rows))
	}
	return r.allows(Range(Read, rows)) && r.allows(Range(n.Right, rows))
}

// indexedRows returns the user keys whose permissions govern n: one row for a declaration, and
// otherwise the whole table. ok is false unless n is within one kind of records of one index.
func (n Need) indexedRows() (record indexing.Record, rows util.Range, ok bool) {
	record, ok = indexing.Parse(n.Keys.Start)
	if !ok || !keyspace.Space(record.InternalKey(record.Kind, "")).Covers(n.Keys) {
		return record, rows, false
	}

	if record.Kind == indexing.KindDeclaration && n.isKey() {
		return record, Key(n.Right, record.RowKey(record.Rest)).Keys, true
	}
	return record, *util.BytesPrefix(record.RowKey("")), true
}

// declaresCreatedRow reports whether an internal key declares the index keys of a row in created.
func declaresCreatedRow(key []byte, created map[string]bool) bool {
	if !indexing.KindDeclaration.Is(key) {
		return false
	}
	record, ok := indexing.Parse(key)
	return ok && created[string(record.RowKey(record.Rest))]
}
