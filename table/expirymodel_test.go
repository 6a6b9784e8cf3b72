package table_test

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/table"
)

// A table with WithExpiry behaves like a map whose entries vanish at their deadlines, whether
// or not the cluster has deleted the rows.
func TestExpiryEqualsAMapWithDeadlines(t *testing.T) {
	stepCount := 100
	if testmode.Full() {
		stepCount = 1000
	}

	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		m := &strictModel{t: t, ctx: t.Context(), db: db, live: map[int]expiringRow{}}
		m.random = rand.New(rand.NewPCG(clustertest.Seed(t), 0))
		m.strict, m.plain = newStrict(db)

		steps := []func(key int){
			m.put, m.putWithoutTTL, m.insert, m.update,
			m.compareAndSwap, m.deleteIfAbsent, m.deleteExisting, m.get, m.scan,
		}
		for range stepCount {
			// Steps run at full seconds and deadlines lie between them, so none passes during a step.
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
			maps.DeleteFunc(m.live, func(_ int, r expiringRow) bool {
				return !r.Expires.IsZero() && r.Expires.Before(time.Now())
			})
			steps[m.random.IntN(len(steps))](m.random.IntN(6))
			if t.Failed() {
				return
			}
		}
	})
}

type strictModel struct {
	t             *testing.T
	ctx           context.Context
	random        *rand.Rand
	db            *skiff.DB
	strict, plain *expiringTable
	live          map[int]expiringRow
}

// newRow returns a row that has expired, expires within 20 s, or never does.
func (m *strictModel) newRow() expiringRow {
	if m.random.IntN(8) == 0 {
		return expiringRow{}
	}
	seconds := time.Duration(m.random.IntN(24)-4) * time.Second
	return expiringRow{Expires: time.Now().UTC().Truncate(time.Second).Add(seconds + time.Second/2)}
}

// either runs one of two forms of a call: on the table, or in a transaction.
func (m *strictModel) either(direct func() error, inTx func(table.Tx[int, expiringRow]) error) error {
	if m.random.IntN(2) == 0 {
		return direct()
	}
	return m.db.Update(m.ctx, func(tx *skiff.Tx) error { return inTx(m.strict.WithTx(tx)) })
}

// wantRefusal checks that a call has failed with refusal if refused is set, and has succeeded otherwise.
func (m *strictModel) wantRefusal(call string, err error, refused bool, refusal error) {
	m.t.Helper()
	if refused && !errors.Is(err, refusal) || !refused && err != nil {
		m.t.Errorf("%s: got %v; want %v: %t", call, err, refusal, refused)
	}
}

func (m *strictModel) put(key int) {
	m.live[key] = m.newRow()
	require.NoError(m.t, m.strict.Put(m.ctx, key, m.live[key]))
}

// putWithoutTTL stands for an expiry that is late.
func (m *strictModel) putWithoutTTL(key int) {
	m.live[key] = m.newRow()
	require.NoError(m.t, m.plain.Put(m.ctx, key, m.live[key]))
}

func (m *strictModel) insert(key int) {
	_, exists := m.live[key]
	row := m.newRow()
	err := m.either(
		func() error { return m.strict.Insert(m.ctx, key, row) },
		func(tx table.Tx[int, expiringRow]) error { return tx.Insert(key, row) })
	m.wantRefusal("Insert", err, exists, skiff.ErrConflict)
	if !exists {
		m.live[key] = row
	}
}

func (m *strictModel) update(key int) {
	want, exists := m.live[key]
	m.live[key] = m.newRow()
	require.NoError(m.t, errorOf(m.strict.Update(m.ctx, key, func(old expiringRow, found bool) (expiringRow, error) {
		equal(m.t, "Update found the row", found, exists)
		equal(m.t, "Update's old row", old, want)
		return m.live[key], nil
	})))
}

func (m *strictModel) compareAndSwap(key int) {
	_, exists := m.live[key]
	_, version, err := m.strict.GetVersioned(m.ctx, key)
	m.wantRefusal("GetVersioned", err, !exists, skiff.ErrNotFound)
	equal(m.t, "the row has a version", version != 0, exists)
	m.live[key] = m.newRow()
	require.NoError(m.t, errorOf(m.strict.CompareAndSwap(m.ctx, key, version, m.live[key])))
}

func (m *strictModel) deleteIfAbsent(key int) {
	_, exists := m.live[key]
	m.wantRefusal("CompareAndDelete of version 0", m.strict.CompareAndDelete(m.ctx, key, 0), exists, skiff.ErrConflict)
}

func (m *strictModel) deleteExisting(key int) {
	_, exists := m.live[key]
	m.wantRefusal("DeleteExisting", m.strict.DeleteExisting(m.ctx, key), !exists, skiff.ErrNotFound)
	delete(m.live, key)
}

// strictReads is the result of Get, Has and GetMany for one key.
type strictReads struct {
	row  expiringRow
	has  bool
	many int
}

func (m *strictModel) get(key int) {
	var want, got strictReads
	want.row, want.has = m.live[key]
	if want.has {
		want.many = 1
	}

	err := m.either(func() (err error) {
		has, hasErr := m.strict.Has(m.ctx, key)
		many, manyErr := m.strict.GetMany(m.ctx, key)
		row, getErr := m.strict.Get(m.ctx, key)
		got = strictReads{row: row, has: has, many: len(many)}
		return errors.Join(hasErr, manyErr, getErr)
	}, func(tx table.Tx[int, expiringRow]) error {
		has, hasErr := tx.Has(key)
		many, manyErr := tx.GetMany(key)
		row, getErr := tx.Get(key)
		got = strictReads{row: row, has: has, many: len(many)}
		return errors.Join(hasErr, manyErr, getErr)
	})

	m.wantRefusal("Get", err, !want.has, skiff.ErrNotFound)
	equal(m.t, "Get, Has and GetMany", got, want)
}

func (m *strictModel) scan(limit int) {
	r := table.Range[int]{Limit: limit, Reverse: m.random.IntN(2) == 0}
	want := slices.Sorted(maps.Keys(m.live))
	if r.Reverse {
		slices.Reverse(want)
	}
	if limit > 0 {
		want = want[:min(limit, len(want))]
	}

	var got []int
	var count int64
	require.NoError(m.t, m.either(func() (err error) {
		got = keysOf(m.t, m.strict.Scan(m.ctx, r))
		count, err = m.strict.Count(m.ctx, r)
		return err
	}, func(tx table.Tx[int, expiringRow]) (err error) {
		got = keysOf(m.t, tx.Scan(r))
		count, err = tx.Count(r)
		return err
	}))

	equal(m.t, "Scan", got, want)
	equal(m.t, "Count", count, int64(len(want)))
}
