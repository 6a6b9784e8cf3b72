package txn

import (
	"bytes"
	"cmp"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// This file serves readers of derived data, such as a secondary index. Only the commit updates that
// data, so they read the snapshot and the transaction's writes separately, and merge the two.

// ReadSnapshot is like GetMany, but ignores the transaction's writes. The first untracked keys do not
// join the read set.
func (t *Transaction) ReadSnapshot(keys [][]byte, untracked int) ([]Versioned, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	found, failure := t.view.GetMany(t.db.Context(), keys)
	err := t.recordRead(failure, func(r *readSet) {
		for i := untracked; i < len(found); i++ {
			r.addKey(string(keys[i]), found[i].Version)
		}
	})
	return found, cmp.Or(err, failure)
}

// SnapshotKeys returns the first keys of a range in the snapshot, at most limit. They do not join the
// read set.
func (t *Transaction) SnapshotKeys(r *util.Range, limit int) (keys [][]byte, _ error) {
	it := t.view.Keys(t.db.Context, r, nil)
	defer it.Release()
	for len(keys) < limit && it.Next() {
		keys = append(keys, bytes.Clone(it.Key()))
	}

	failure := it.Error()
	return keys, cmp.Or(t.recordRead(failure, func(*readSet) {}), failure)
}

// SnapshotVersion returns the index of the last log entry in the snapshot.
func (t *Transaction) SnapshotVersion() (uint64, error) { return t.view.Version() }

// State returns the value that the transaction holds for a reader under a key. The first call stores
// the result of create.
func (t *Transaction) State(key any, create func() any) any {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.states == nil {
		t.states = map[any]any{}
	}
	if t.states[key] == nil {
		t.states[key] = create()
	}
	return t.states[key]
}

// WritesSince returns the last write of each key with a prefix that was written since an earlier
// call, which has returned position. Position 0 selects all. A key can come more than once. The caller
// owns the values.
func (t *Transaction) WritesSince(position int, prefix []byte) (ops []command.Op, next int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.journal == nil {
		t.journal = [][]byte{}
		t.writes.Each(func(key, _ []byte, _ bool) { t.journal = append(t.journal, key) })
	}

	for _, key := range t.journal[position:] {
		if !bytes.HasPrefix(key, prefix) {
			continue
		}

		op := command.Op{Kind: command.OpDelete, Key: key}
		if value, _, err := t.writes.Get(key); err == nil {
			op = command.Op{Key: key, Value: append([]byte{}, value...)}
		}
		ops = append(ops, op)
	}
	return ops, len(t.journal)
}
