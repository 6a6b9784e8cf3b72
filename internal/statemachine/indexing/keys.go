// Package indexing defines the records of secondary indexes, which the state machine and package
// table share. docs/internals/formats.md has their layout.
//
// The state machine cannot compute a row's index keys, but it sees every write. So a table sends a
// [Declaration] with each row, and the state machine replaces the row's entries. A row that is put
// without a declaration loses its entries and becomes an unindexed row. Readers evaluate unindexed
// rows themselves.
package indexing

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Space is the key space of all indexes.
var Space = keyspace.Extension(keyspace.IndexExtension)

// The limits bound the state machine's work. A change needs a feature level.
const (
	MaxIndexes  = 1024     // in a cluster
	MaxPerTable = 16       // whose prefixes are equal or nested
	MaxName     = 256      // bytes of the table's prefix and the index's name together
	MaxKeys     = 128      // of one row in one index
	MaxKeySize  = 1 << 10  // bytes of an index key
	MaxRowBytes = 32 << 10 // of a row's index keys in one index, each together with the row's key

	// MaxWork bounds the bytes of the records that one write reads and changes, each with a fixed
	// overhead. It does not apply to the write of a single row.
	MaxWork = 128 << 20

	// MaxOverhead is how many bytes longer than its row's key the key of a record can be.
	MaxOverhead = 64 + MaxName + 2*MaxKeySize
)

// Kind is the first byte of a record's key. The values are part of the format.
type Kind byte

// Clients write the first three kinds. Only the state machine writes the others.
//
// KindProgress sorts before KindList. The SSTables that a build flushes then end before the next
// row's list, so goleveldb need not search them for it.
const (
	KindDefinition  Kind = 'd' // a Definition
	KindProgress    Kind = 'b' // the row at which a build resumes
	KindDeclaration Kind = 'w' // by row: a Declaration; it is an instruction, and is not stored

	KindEntry   Kind = 'e' // by Entry: the checksum of the row's List
	KindHolders Kind = 'h' // by index key, in a unique index: its Holders
	KindList    Kind = 'l' // by row: its List, unless that is empty

	KindUnindexedRow   Kind = 'm' // by row whose List is Unindexed: the List that it had before
	KindUnindexedCount Kind = 'n' // the number of unindexed rows as a uvarint, unless there are none
)

// Index identifies an index. Neither field contains a zero byte.
type Index struct {
	Prefix string // of the table
	Name   string
}

// Key returns the key of a record within [Space]. A row is named by its key without the prefix.
func (x Index) Key(kind Kind, rest string) []byte { return x.appendKey("", kind, rest) }

// InternalKey is Key with the prefix of [Space].
func (x Index) InternalKey(kind Kind, rest string) []byte { return x.appendKey(Space, kind, rest) }

func (x Index) appendKey(space keyspace.Space, kind Kind, rest string) []byte {
	key := make([]byte, 0, len(space)+len(x.Prefix)+len(x.Name)+len(rest)+3)
	key = append(append(key, space...), byte(kind))
	key = append(append(key, x.Prefix...), 0)
	key = append(append(key, x.Name...), 0)
	return append(key, rest...)
}

// RowKey returns the internal key of a row.
func (x Index) RowKey(row string) []byte { return keyspace.Users.Name([]byte(x.Prefix + row)) }

// Overlaps reports whether a row can be in both indexes.
func (x Index) Overlaps(other Index) bool {
	return strings.HasPrefix(x.Prefix, other.Prefix) || strings.HasPrefix(other.Prefix, x.Prefix)
}

// Describe names the index in a message.
func (x Index) Describe() string {
	return fmt.Sprintf("index %.100q of table %.100q", x.Name, x.Prefix)
}

// OtherFunctionError returns the error for a row whose entries differ from what the caller's function
// gives.
func (x Index) OtherFunctionError(row string) error {
	return fmt.Errorf("index %.100q has other keys for row %.200q than this program's function returns; "+
		"a changed function needs a new index name", x.Name, x.Prefix+row)
}

// Record is the parsed key of a record.
type Record struct {
	Index
	Kind Kind
	Rest string
}

// Parse is the inverse of [Index.InternalKey]. ok is false for any other key.
func Parse(internalKey []byte) (r Record, ok bool) {
	if !Space.Has(internalKey) || len(internalKey) == len(Space) {
		return r, false
	}

	key := Space.Key(internalKey)
	r.Kind = Kind(key[0])
	r.Prefix, r.Rest, _ = strings.Cut(string(key[1:]), "\x00")
	r.Name, r.Rest, ok = strings.Cut(r.Rest, "\x00")
	return r, ok
}

// Is reports whether an internal key belongs to a record of this kind. It does not allocate.
func (k Kind) Is(internalKey []byte) bool {
	return len(internalKey) > len(Space) && internalKey[len(Space)] == byte(k) && Space.Has(internalKey)
}

// Entry returns the name of a row's entry for an index key. Entries sort by key, and then by row. The
// state machine builds them, so a declaration cannot name the entry of another row.
func Entry(key, row string) string { return Escape(key) + "\x00" + row }

// Escape removes the zero bytes from an index key, and keeps its order.
func Escape(key string) string { return escaper.Replace(key) }

var (
	escaper   = strings.NewReplacer("\x00", "\x01\x01", "\x01", "\x01\x02")
	unescaper = strings.NewReplacer("\x01\x01", "\x00", "\x01\x02", "\x01")
)

// SplitEntry is the inverse of [Entry].
func SplitEntry(entry []byte) (key, row string) {
	escaped, rest, _ := bytes.Cut(entry, []byte{0})
	if key = string(escaped); strings.Contains(key, "\x01") {
		key = unescaper.Replace(key)
	}
	return key, string(rest)
}
