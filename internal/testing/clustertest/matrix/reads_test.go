package matrix_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// read is an operation whose result depends on the row "k" of a prefix.
type read struct {
	name string
	do   func(call) (any, error)
}

var reads = []read{
	{name: "Get", do: func(c call) (any, error) { return c.bound().Get(c.key("k"), nil) }},
	{name: "GetVersioned", do: func(c call) (any, error) { return versioned(c.db.GetVersioned(c.ctx, c.key("k"))) }},
	{name: "GetMany", do: func(c call) (any, error) { return c.db.GetMany(c.ctx, c.key("absent"), c.key("k")) }},
	{name: "Has", do: func(c call) (any, error) { return c.bound().Has(c.key("k"), nil) }},
	{name: "NewIterator", do: func(c call) (any, error) { return pairs(c.bound().NewIterator(c.keys(), nil)) }},
	{name: "NewKeyIterator", do: func(c call) (any, error) { return pairs(c.bound().NewKeyIterator(c.keys(), nil)) }},
	{name: "Snapshot.Get", do: inSnapshot(func(c call, s *skiff.Snapshot) (any, error) { return s.Get(c.key("k"), nil) })},
	{name: "Snapshot.Has", do: inSnapshot(func(c call, s *skiff.Snapshot) (any, error) { return s.Has(c.key("k"), nil) })},
	{name: "Snapshot.ScanVersioned", do: inSnapshot(func(c call, s *skiff.Snapshot) (any, error) {
		return collect(s.ScanVersioned(c.ctx, c.keys()))
	})},
	{name: "Tx.Get", do: inView(func(c call, tx *skiff.Tx) (any, error) { return tx.Get(c.key("k")) })},
	{name: "Tx.GetMany", do: inView(func(c call, tx *skiff.Tx) (any, error) { return tx.GetMany(c.key("absent"), c.key("k")) })},
	{name: "Tx.Has", do: inView(func(c call, tx *skiff.Tx) (any, error) { return tx.Has(c.key("k")) })},
	{name: "Tx.NewKeyIterator", do: inView(func(c call, tx *skiff.Tx) (any, error) { return pairs(tx.NewKeyIterator(c.keys())) })},
	{name: "Table.Get", do: func(c call) (any, error) { return c.table().Get(c.ctx, "k") }},
	{name: "Table.GetVersioned", do: func(c call) (any, error) { return versioned(c.table().GetVersioned(c.ctx, "k")) }},
	{name: "Table.GetMany", do: func(c call) (any, error) { return c.table().GetMany(c.ctx, "absent", "k") }},
	{name: "Table.Has", do: func(c call) (any, error) { return c.table().Has(c.ctx, "k") }},
	{name: "Table.Count", do: func(c call) (any, error) { return c.table().Count(c.ctx, allRows) }},
	{name: "Table.Scan", do: func(c call) (any, error) { return collect(c.table().Scan(c.ctx, allRows)) }},
	{name: "Table.ScanAfter", do: func(c call) (any, error) { return collect(c.table().ScanAfter(c.ctx, "a", allRows)) }},
	{name: "table.Tx.Scan", do: inView(func(c call, tx *skiff.Tx) (any, error) { return collect(c.table().WithTx(tx).Scan(allRows)) })},
}

func versioned[V any](value V, version uint64, err error) (string, error) {
	return fmt.Sprint(value, " at version ", version), err
}

func pairs(it iterator.Iterator) (all []string, err error) {
	defer it.Release()
	for it.Next() {
		all = append(all, fmt.Sprintf("%s=%s", it.Key(), it.Value()))
	}
	return all, it.Error()
}

func collect[T any](rows iter.Seq2[T, error]) (all []string, err error) {
	for row, err := range rows {
		if err != nil {
			return nil, err
		}
		all = append(all, fmt.Sprint(row))
	}
	return all, nil
}

func inSnapshot(do func(call, *skiff.Snapshot) (any, error)) func(call) (any, error) {
	return func(c call) (any, error) {
		s, err := c.bound().GetSnapshot()
		if err != nil {
			return nil, err
		}
		defer s.Release()
		return do(c, s)
	}
}

func inView(do func(call, *skiff.Tx) (any, error)) func(call) (any, error) {
	return func(c call) (value any, err error) {
		err = c.db.View(c.ctx, func(tx *skiff.Tx) (err error) {
			value, err = do(c, tx)
			return err
		})
		return value, err
	}
}

// Each read returns the same as on a plain handle, or is denied if its role lacks the permission. A
// stale read needs no leader. Any other read sees a write that its node has not received yet.
func TestReads(t *testing.T) {
	forEachHandle(t, func(f *fixture) {
		db := f.open(f.slowVoter)
		if f.handle.stale {
			f.checkReadsWithoutLeader(db)
			return
		}
		for _, r := range reads {
			f.checkRead(db, r, f.newPrefix())
		}
	})
}

func (f *fixture) checkReadsWithoutLeader(db *skiff.DB) {
	p := f.newPrefix()
	f.cluster.Settle(f.slowVoter)
	f.cluster.Partition([]int{f.leader, f.follower}, []int{f.slowVoter})
	defer f.cluster.Heal()
	for _, r := range reads {
		f.checkRead(db, r, p)
	}
}

func (f *fixture) checkRead(db *skiff.DB, r read, p prefix) {
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Second)
	defer cancel()
	got, err := r.do(call{prefix: p, ctx: ctx, db: db})
	if f.handle.refusesReads {
		if !errors.Is(err, skiff.ErrDenied) {
			f.t.Errorf("%s returned %v, %v; want ErrDenied", r.name, got, err)
		}
		return
	}
	want, modelErr := r.do(call{prefix: p, ctx: f.t.Context(), db: f.model})
	require.NoError(f.t, modelErr)
	if err != nil || !reflect.DeepEqual(got, want) {
		f.t.Errorf("%s returned %v, %v; want %v", r.name, got, err, want)
	}
}
