package link

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// earlierLinks reads the metadata that links have left in a cluster, to predict which keys a new link
// would delete. Callers ask for keys in ascending order, so that one scan finds their records.
type earlierLinks struct {
	meta      *skiff.DB
	siteID    string
	knowledge versionMatrix
	records   iterator.Iterator // at the first record that is not before the last key
	err       error
}

// openEarlierLinks reports its errors through the method error. The caller must release records.
func openEarlierLinks(ctx context.Context, db *skiff.DB, prefix []byte) *earlierLinks {
	past := &earlierLinks{meta: db.Extension(extension)}
	unhashedPrefix := keyOrGroup{name: string(prefix[:min(len(prefix), maxUnhashedName)])}
	past.records = past.meta.WithContext(ctx).NewIterator(util.BytesPrefix(recordKey(unhashedPrefix)), nil)
	past.records.Next()

	identity, _, identityErr := readValue(ctx, past.meta, []byte(identityKey))
	_, past.siteID, _ = strings.Cut(string(identity), "/")
	_, knowledgeErr := readJSON(ctx, past.meta, knowledgeKey(prefix), &past.knowledge)
	past.err = cmp.Or(identityErr, knowledgeErr)
	return past
}

func (past *earlierLinks) error() error {
	return ignore(cmp.Or(past.err, past.records.Error()), skiff.ErrDenied) // a read-only caller gets a plan too
}

// recordOf returns a key's record, or nil.
func (past *earlierLinks) recordOf(ctx context.Context, key []byte) (r *record) {
	if past.siteID == "" { // no link has run here, or the caller may not know
		return nil
	}

	wanted := recordKey(keyOrGroup{name: string(key)})
	if len(key) > maxUnhashedName { // the scan lacks hashed names
		_, err := readJSON(ctx, past.meta, wanted, &r)
		past.err = cmp.Or(past.err, err)
		return r
	}

	for past.records.Valid() && bytes.Compare(past.records.Key(), wanted) < 0 {
		past.records.Next()
	}
	if past.records.Valid() && bytes.Equal(past.records.Key(), wanted) {
		past.err = cmp.Or(past.err, json.Unmarshal(past.records.Value(), &r))
	}
	return r
}

// isOver reports whether an absent key with this record has probably expired. That needs no consent.
func (r *record) isOver() bool {
	deadline, hasDeadline := r.Expiry.Deadline()
	return r.Expired || r.Expiry == skiff.ExpiryLeased || hasDeadline && time.Now().After(deadline)
}

// hasDeleted reports whether the cluster, which lacks key, has a deletion that the other cluster has
// not merged. The other cluster has otherValue, which can still win if it was written later.
func (past *earlierLinks) hasDeleted(ctx context.Context, key, otherValue []byte, other *earlierLinks) bool {
	own, others := past.recordOf(ctx, key), other.recordOf(ctx, key)
	switch {
	case own != nil && own.isOver():
		return false
	case own != nil && !own.Deleted: // no link has seen the deletion yet
		return true
	case own != nil && others != nil: // a tombstone
		return !others.Writes.includes(own.Writes)
	case own != nil: // a tombstone, whose copy in the other cluster may have been removed
		return !other.knowledge.includes(other.siteID, own.Writes)
	case others != nil: // the knowledge replaces a removed tombstone; see mergeInput
		return bytes.Equal(others.Sum, hashOf(otherValue)) && past.knowledge.includes(past.siteID, others.Writes)
	}
	return false
}
