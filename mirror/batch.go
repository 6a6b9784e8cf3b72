package mirror

import (
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// batch holds the operations of one atomic write to the target, in order.
type batch []operation

// pairs returns the puts and the deletions, without expiries.
func (b batch) pairs() *leveldb.Batch {
	pairs := new(leveldb.Batch)
	for _, op := range b {
		if op.deletes {
			pairs.Delete(op.key)
		} else {
			pairs.Put(op.key, op.value)
		}
	}
	return pairs
}

// hasExpiries reports whether the batch puts a key that may expire.
func (b batch) hasExpiries() bool { return slices.ContainsFunc(b, operation.putsExpiring) }

// expiries returns the expiry of each key that exists after the batch, unless it is permanent.
// ExpiryKept refers to what the key has before the batch.
func (b batch) expiries() map[string]skiff.Expiry {
	if !b.hasExpiries() {
		return nil
	}

	expiries, deleted := map[string]skiff.Expiry{}, map[string]bool{}
	for _, op := range b {
		key := string(op.key)
		if _, seen := expiries[key]; !seen || op.expiry != skiff.ExpiryKept {
			expiries[key] = op.expiry
		}
		deleted[key] = op.deletes
	}

	for key, e := range expiries {
		if deleted[key] || e == skiff.ExpiryNone {
			delete(expiries, key)
		}
	}
	return expiries
}
