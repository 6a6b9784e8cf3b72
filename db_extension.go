package skiff

import (
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Extension returns a handle for the keys of an extension. It is for packages that build on Skiff
// and store something of their own with users' data: a cursor, a lock, the origin of a value.
//
// Each name has its own key space. All methods of the handle work as for users' keys, with the
// same guarantees, and use only keys of the extension. Other handles never return them. The name
// counts towards Options.MaxKeySize.
//
// A client needs the right to administer, see [Cluster.Grant]. If the name begins with "user/", it needs the rights that it
// would need for users' keys of the same name, and the right to write includes that to read. For writes, that
// holds from feature level 3 on, see [Stats].
//
// To write users' keys and those of an extension atomically, use [DB.Also] or [Tx.Extension]. The
// handle shares the connection of db: closing one of them closes both.
func (db *DB) Extension(name string) *DB {
	view := *db
	view.space = keyspace.Extension(name)
	return &view
}

// Owners returns a handle for the owners of keys. Each key there is a prefix, and its value names the owner of
// the keys that begin with it. All writes to these keys fail with [ErrReadOnly], except those with the condition
// that the owner is still the same:
//
//	db.WriteIf(ctx, batch, db.Owners().Also(nil, skiff.IfValue(prefix, owner)))
//
// Such a write may have keys that are 1 KiB longer, and be an eighth larger, than [Limits] allow; up to 64
// bytes of the prefix do not count in its size. A cluster can have 16,384 owners.
//
// Owners are for programs that keep a copy of other data, and protect it from accidental changes. Like
// all extensions, they need the right to administer. Writes to the keys of extensions need no owner.
func (db *DB) Owners() *DB {
	view := *db
	view.space = keyspace.Owners
	return &view
}

// Extension returns a handle of the same transaction for the keys of an extension, see
// [DB.Extension].
func (tx *Tx) Extension(name string) *Tx { return &Tx{tx.tr.Extension(name), tx.readOnly} }

// Extension returns a handle of the same transaction for the keys of an extension, see
// [DB.Extension]. Commit and Discard end the transaction for all its handles.
func (tr *Transaction) Extension(name string) *Transaction {
	return &Transaction{tr.db, keyspace.Extension(name), tr.options, tr.sharedTxn}
}

// Extension returns a handle of the same snapshot for the keys of an extension, see [DB.Extension]. Release
// closes the snapshot for all its handles.
func (s *Snapshot) Extension(name string) *Snapshot {
	return &Snapshot{s.db.Extension(name), s.view, s.life}
}

// Also adds a batch in the key space of db to a [DB.WriteIf] of another handle, see
// [DB.Extension]. Both batches are applied atomically, if the conditions on both key spaces hold:
//
//	db.WriteIf(ctx, users, db.Extension("mirror").Also(own, skiff.IfVersion(cursor, version)))
//
// The batch may be nil. It must not change before WriteIf returns.
func (db *DB) Also(batch *leveldb.Batch, conditions ...Condition) Condition {
	return Condition{also: &part{db.space, batch, conditions}}
}

// part is the part of a write in one key space.
type part struct {
	space      keyspace.Space
	batch      *leveldb.Batch
	conditions []Condition
}
