package data

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// writeAbsent atomically writes those records of b whose keys do not exist, and returns the number
// of keys that it skipped. It retries if another writer creates one of the keys concurrently.
// expiries come from [skiff.SetExpiry].
func writeAbsent(
	ctx context.Context, db *skiff.DB, b *leveldb.Batch, expiries ...skiff.Condition,
) (existed int, err error) {
	for {
		values := batchValues{}
		if err := b.Replay(values); err != nil {
			return 0, err
		}

		keyCount := len(values)
		if err := reopen.Do(func() error { return values.removeExisting(db) }); err != nil {
			return 0, err
		}
		if len(values) == 0 {
			return keyCount, nil
		}

		absent := new(leveldb.Batch)
		conditions := slices.Clone(expiries)
		for key, value := range values {
			absent.Put([]byte(key), value)
			conditions = append(conditions, skiff.IfAbsent([]byte(key)))
		}
		if _, err := db.WriteIf(ctx, absent, conditions...); !errors.Is(err, skiff.ErrConflict) {
			return keyCount - len(values), err
		}
	}
}

// batchValues maps each key in a batch to its last value.
type batchValues map[string][]byte

// Put and Delete implement leveldb.BatchReplay. A load has no deletions.
func (v batchValues) Put(key, value []byte) { v[string(key)] = value }
func (v batchValues) Delete([]byte)         {}

// removeExisting removes from v the keys that exist in db. It walks one iterator along the sorted
// keys, instead of making a request per key.
func (v batchValues) removeExisting(db *skiff.DB) error {
	if len(v) == 0 {
		return nil
	}

	keys := slices.Sorted(maps.Keys(v))
	it := db.NewKeyIterator(&util.Range{Start: []byte(keys[0]), Limit: []byte(keys[len(keys)-1] + "\x00")}, nil)
	defer it.Release()
	it.First()
	for _, key := range keys {
		// Try a few steps before seeking: nearby keys are in the page that the iterator has
		// fetched.
		for steps := 0; it.Valid() && bytes.Compare(it.Key(), []byte(key)) < 0; steps++ {
			if steps < 10 {
				it.Next()
			} else {
				it.Seek([]byte(key))
			}
		}
		if it.Valid() && string(it.Key()) == key {
			delete(v, key)
		}
	}

	if !errors.Is(it.Error(), skiff.ErrDenied) {
		return it.Error()
	}
	for _, key := range keys { // the keys may span several prefixes of the caller's role
		if exists, err := db.Has([]byte(key), nil); err != nil {
			return err
		} else if exists {
			delete(v, key)
		}
	}
	return nil
}
