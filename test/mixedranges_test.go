package test

import (
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/conflict"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// commitRangeTransactions commits transactions that have scanned a range. Each node decides them
// from its own record of recent writes, so a different answer makes the states differ.
func (m *mixed) commitRangeTransactions() {
	m.t.Helper()
	// A node searches few writes in a list, and many in a tree. The most make it forget them all.
	for _, others := range []int{0, 10, 1000, conflict.MaxKeys + 1} {
		for _, conflicts := range []bool{false, true} {
			m.commitRangeTransaction(others, conflicts)
		}
	}
	if deleted, err := m.DB(0).DeleteRange(testmode.Context(m.t), util.BytesPrefix([]byte("range "))); deleted != 8 || err != nil {
		m.t.Errorf("DeleteRange: got %d keys and %v, want one key of each of the 8 transactions or their rivals", deleted, err)
	}
}

// commitRangeTransaction scans a range, and commits after a batch that has other keys. If conflicts is
// set, the batch also has a key in the range.
func (m *mixed) commitRangeTransaction(others int, conflicts bool) {
	m.t.Helper()
	db := m.DB(0)
	prefix := fmt.Sprintf("range %d %t ", others, conflicts)
	tr, err := db.OpenTransaction()
	require.NoError(m.t, err)
	it := tr.NewIterator(util.BytesPrefix([]byte(prefix)), nil)
	for it.Next() {
	}
	it.Release()

	var meanwhile leveldb.Batch
	for i := range others {
		meanwhile.Put(fmt.Append(nil, "beside the range ", i), nil)
	}
	if conflicts {
		meanwhile.Put([]byte(prefix+"phantom"), nil)
	}
	require.NoError(m.t, errors.Join(it.Error(), db.Write(&meanwhile, nil), tr.Put([]byte(prefix+"committed"), nil, nil)))
	if err := tr.Commit(); errors.Is(err, skiff.ErrConflict) != conflicts || err != nil && !conflicts {
		m.t.Errorf("a scan of %q: got %v, want a conflict: %t", prefix, err, conflicts)
	}
	tr.Discard()
	for _, i := range m.Members() {
		if has, err := m.DB(i).Has([]byte(prefix+"committed"), nil); has == conflicts || err != nil {
			m.t.Errorf("node %d has committed the scan of %q: %t, %v, want %t", i, prefix, has, err, !conflicts)
		}
	}
}
