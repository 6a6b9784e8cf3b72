package skiff

import (
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Extension returns a handle for a separate key space with the given name. It is for packages that
// build on Skiff and store their own metadata next to the application's data, such as a cursor, a
// lock, or the origin of a value.
//
// All methods of the handle work as usual, with the same guarantees, but use only the extension's
// keys. Other handles never return these keys. The length of name counts towards
// [Limits.MaxKeySize]. The name may contain any bytes.
//
// All keys that one write changes get the same version, in any key space. A range read in a
// transaction conflicts only with writes in its own key space.
//
// A client needs the admin permission; see [Cluster.Grant]. If name starts with "user/", the client
// instead needs the permissions that it would need for the same keys in the application's key
// space, and write permission implies read permission.
//
// To write application keys and extension keys atomically, use [DB.Also] or [Tx.Extension]. The
// handle shares the connection of db, so closing either handle closes both.
func (db *DB) Extension(name string) *DB {
	derived := *db
	derived.space = keyspace.Extension(name)
	return &derived
}

// Owners returns a handle for the table of key owners, which write-protects key prefixes. Each key
// in the table is a prefix, and its value identifies the owner of all keys with that prefix. Writes
// to owned keys fail with [ErrReadOnly], unless they carry the condition that the owner is
// unchanged:
//
//	db.WriteIf(ctx, batch, db.Owners().Also(nil, skiff.IfValue(prefix, owner)))
//
// Such a write may exceed [Limits]: its keys may be 1 KiB longer, and the write an eighth larger.
// Up to 64 bytes of the prefix do not count towards its size. A cluster can have 16,384 owners.
//
// Owners are for programs that replicate data from elsewhere and protect it from accidental
// changes. Like other extensions, the table requires the admin permission. Ownership does not apply
// to extension keys.
func (db *DB) Owners() *DB {
	derived := *db
	derived.space = keyspace.Owners
	return &derived
}

// Extension returns a handle to the same transaction for an extension's key space; see
// [DB.Extension].
func (tx *Tx) Extension(name string) *Tx {
	return &Tx{tr: tx.tr.Extension(name), readOnly: tx.readOnly}
}

// Extension returns a handle to the same transaction for an extension's key space; see
// [DB.Extension]. Commit and Discard finish the transaction for all its handles.
func (tr *Transaction) Extension(name string) *Transaction {
	return &Transaction{db: tr.db, space: keyspace.Extension(name), writeDB: tr.writeDB, sharedTxn: tr.sharedTxn}
}

// Extension returns a handle to the same snapshot for an extension's key space; see [DB.Extension].
// Release releases the snapshot for all its handles.
func (s *Snapshot) Extension(name string) *Snapshot {
	return &Snapshot{db: s.db.Extension(name), view: s.view, state: s.state}
}

// Also lets one [DB.WriteIf] span several key spaces; see [DB.Extension]. It wraps a batch and
// conditions in the key space of db as a Condition for another handle's WriteIf. Both batches are
// applied atomically if the conditions in both key spaces hold:
//
//	db.WriteIf(ctx, users, db.Extension("mirror").Also(own, skiff.IfVersion(cursor, version)))
//
// Also takes the key space and the [DB.While] conditions from db. If one of those does not hold, the
// write fails with [ErrConditionEnded]. The TTL or lease, the role and the commit level of the handle
// that calls WriteIf apply to both batches. To give each batch its own, use [Tx.WithDB].
//
// The batch may be nil. It must not be modified until WriteIf returns.
func (db *DB) Also(batch *leveldb.Batch, conditions ...Condition) Condition {
	return Condition{spaceWrite: &spaceWrite{
		space:           db.space,
		batch:           batch,
		conditions:      slices.Clone(conditions),
		whileConditions: db.whileConditions,
	}}
}

// inKeySpace binds c to the key space of db, even if another handle writes with it.
func (db *DB) inKeySpace(c Condition) Condition {
	return Condition{spaceWrite: &spaceWrite{space: db.space, conditions: []Condition{c}}}
}

// spaceWrite holds the arguments of [DB.Also]: the part of a write that is in one key space.
type spaceWrite struct {
	space      keyspace.Space
	batch      *leveldb.Batch
	conditions []Condition

	whileConditions []Condition // of the handle that has called Also
}
