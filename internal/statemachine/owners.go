package statemachine

import (
	"bytes"
	"maps"
	"slices"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// owners is the set of owned key prefixes. Keys under an owned prefix are read-only, except for
// writes that prove ownership (see provesOwner). Ownership is stored as ordinary keys in
// keyspace.Owners, so one write can change both an owner and data atomically.
type owners struct {
	prefixes map[string]bool // prefixes of internal keys
	lengths  map[int]int     // number of prefixes of each length
}

// maxOwners limits the number of owned prefixes.
const maxOwners = 1 << 14

// loadOwners reads from a store which key prefixes have an owner, such as a mirror. Only the owner
// may write under such a prefix.
func loadOwners(store *storage.Store) (*owners, error) {
	o := &owners{prefixes: map[string]bool{}, lengths: map[int]int{}}
	it := store.NewIterator(keyspace.Owners.Range(nil), nil)
	defer it.Release()
	for it.Next() {
		o.apply(command.Op{Key: it.Key()})
	}
	return o, it.Error()
}

// ownedPrefix converts a key in keyspace.Owners to the internal prefix of the user keys that it
// protects.
func ownedPrefix(ownerKey []byte) []byte { return keyspace.Users.Name(keyspace.Owners.Key(ownerKey)) }

func (o *owners) clone() *owners {
	c := &owners{prefixes: make(map[string]bool, len(o.prefixes)), lengths: make(map[int]int, len(o.lengths))}
	for p := range o.prefixes {
		c.prefixes[p] = true
	}
	maps.Copy(c.lengths, o.lengths)
	return c
}

// apply updates the set for an operation on an ownership record, which is a key in keyspace.Owners.
// A put marks the record's prefix as owned, and a deletion releases it.
func (o *owners) apply(op command.Op) {
	prefix := ownedPrefix(op.Key)
	exists := op.Kind != command.OpDelete
	switch {
	case o.prefixes[string(prefix)] == exists: // no change
	case exists:
		o.prefixes[string(prefix)] = true
		o.lengths[len(prefix)]++
	default:
		delete(o.prefixes, string(prefix))
		o.lengths[len(prefix)]--
		if o.lengths[len(prefix)] == 0 {
			delete(o.lengths, len(prefix))
		}
	}
}

// changeOwner applies a put or deletion of an ownership record (a key in keyspace.Owners) to the
// batch's set of owned prefixes.
func (b *batch) changeOwner(op command.Op) {
	if b.owners == b.m.owners { // copy on write: the machine's set changes only when the batch is flushed
		b.owners = b.owners.clone()
	}
	b.owners.apply(op)
}

// firstRejected returns the position of the first operation that must be rejected, and whether
// there is such an operation. An operation is rejected if its key is under an owned prefix for
// which the write does not prove ownership, or if it would exceed maxOwners.
func (o *owners) firstRejected(ops []command.Op, conditions []command.Condition) (int, bool) {
	count := len(o.prefixes)
	for i, op := range ops {
		setsOwner := keyspace.Owners.Has(op.Key) && op.Kind != command.OpDelete
		if setsOwner && !o.prefixes[string(ownedPrefix(op.Key))] { // adds an owned prefix
			count++
			if count > maxOwners {
				return i, true
			}
		}
		for length := range o.lengths {
			owned := length <= len(op.Key) && o.prefixes[string(op.Key[:length])]
			if owned && !provesOwner(conditions, op.Key[:length]) {
				return i, true
			}
		}
	}
	return 0, false
}

// provesOwner reports whether a write claims to own prefix: it has a condition on the value of the
// prefix's ownership record in keyspace.Owners. That value identifies the owner. provesOwner does
// not compare it: if the caller is not the owner, the condition fails and rejects the write.
func provesOwner(conditions []command.Condition, prefix []byte) bool {
	return slices.ContainsFunc(conditions, func(c command.Condition) bool {
		return c.Kind == command.CondValue && keyspace.Owners.Has(c.Key) &&
			bytes.Equal(keyspace.Owners.Key(c.Key), keyspace.Users.Key(prefix))
	})
}
