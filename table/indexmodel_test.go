package table_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// Under faults, an index read equals a filtered scan, and unique keys stay unique. Two programs build
// the indexes with interruptions, while a third writes without them. A fourth keeps dropping an
// index, and rebuilding it with another function.
func TestIndexModel(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	seeds := uint64(2)
	if testmode.Deep() {
		seeds = 40
	}

	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed+1), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) { runIndexModel(t, seed+1) })
		})
	}
}

const (
	hotRows  = 16                    // the rows from 0 on, which all writers change
	coldRows = table.BatchRows + 200 // the rows below 0, which take a build two steps
)

var (
	// Only writers with the unique index give a row one of guardedNames. Any writer uses freeNames.
	guardedNames = []string{"g", "g\x00", "g\x01", "g#", "ga", "gb", "gc", "gd"}
	freeNames    = []string{"", "a", "a b", "b"}
	modelTags    = []string{"", "a", "a\x00", "a\x01", "ab", "b"}
)

type indexModel struct {
	t       *testing.T
	db      *skiff.DB
	seed    uint64
	ctx     context.Context // ends the workers
	workers sync.WaitGroup

	built                          atomic.Bool
	writes, foreign, refused, read atomic.Int64
}

func runIndexModel(t *testing.T, seed uint64) {
	c := skifftest.New(t, 3, skifftest.WithSeed(seed))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	c.SetLinks(skifftest.Link{Delay: delay})
	m := &indexModel{t: t, db: c.Client(), seed: seed, ctx: ctx}

	_, err := accounts(m.db).PutAll(ctx, func(yield func(int, account) bool) {
		for i := 1; i <= coldRows && yield(-i, account{Name: fmt.Sprint("old", i)}); i++ {
		}
	})
	require.NoError(t, err)
	m.interruptBuild()

	m.repeat(1, 100*time.Millisecond, m.writeWithoutIndexes)
	m.workers.Go(func() { m.runProgram(10) })
	m.workers.Go(func() { m.runProgram(20) })
	m.workers.Go(m.rebuildRepeatedly)
	c.Shake(20 * time.Second)
	time.Sleep(3 * time.Second) // without faults, so that each seed completes the builds
	stop()
	m.workers.Wait()

	counts := map[string]*atomic.Int64{
		"writes": &m.writes, "foreign writes": &m.foreign, "refusals": &m.refused, "reads": &m.read,
	}
	for what, count := range counts {
		if t.Log(what, count.Load()); count.Load() == 0 {
			t.Errorf("the run had no %s", what)
		}
	}
	m.checkEnd()
	c.WantSame()
}

// interruptBuild leaves the unique index partly built, for the programs to resume. It needs the
// links' delay, which Shake removes: without that, a build outruns any timeout.
func (m *indexModel) interruptBuild() {
	for timeout := delay; !strings.Contains(indexRecords(m.t, m.db), string(indexing.KindProgress)); timeout += delay {
		ctx, cancel := context.WithTimeout(m.ctx, timeout)
		_, err := table.OpenUnique(ctx, accounts(m.db), "name", nameOf)
		cancel()
		if err == nil {
			m.t.Fatal("the build was not interrupted after its first step")
		}
	}
}

// repeat runs step with pauses until the end.
func (m *indexModel) repeat(id uint64, pause time.Duration, step func(context.Context, *rand.Rand) error) {
	m.workers.Go(func() {
		for r := rand.New(rand.NewPCG(m.seed, id)); m.ctx.Err() == nil; {
			ctx, cancel := context.WithTimeout(m.ctx, 3*time.Second)
			m.judge(step(ctx, r))
			cancel()
			time.Sleep(time.Millisecond + time.Duration(r.Int64N(int64(pause))))
		}
	})
}

// judge fails the test for an error that neither faults nor other writers explain.
func (m *indexModel) judge(err error) {
	switch {
	case errors.As(err, new(*table.DuplicateError)):
		m.refused.Add(1)
	case errors.Is(err, skiff.ErrConflict), errors.Is(err, skiff.ErrTTLUnspecified):
	case errors.Is(err, skiff.ErrRejected), errors.As(err, new(*table.DecodeError)):
		m.t.Errorf("unexpected error: %v", err)
	}
}

// runProgram opens the indexes with short timeouts, and then writes and reads through them.
func (m *indexModel) runProgram(id uint64) {
	time.Sleep(time.Second)
	rows := accounts(m.db)
	var byName, byTag *accountIndex
	for timeout := time.Millisecond; byName == nil || byTag == nil; timeout += timeout / 4 {
		if m.ctx.Err() != nil {
			return
		}

		ctx, cancel := context.WithTimeout(m.ctx, timeout)
		var err error
		if byName == nil {
			byName, err = table.OpenUnique(ctx, rows, "name", nameOf)
		} else {
			byTag, err = table.OpenIndex(ctx, rows, "tag", tagsOf)
		}
		cancel()
		if errors.Is(err, skiff.ErrRejected) {
			m.t.Errorf("unexpected error of a build: %v", err)
			return
		}
	}
	m.built.Store(true)

	for i := range uint64(3) {
		m.repeat(id+i, 120*time.Millisecond, func(ctx context.Context, r *rand.Rand) error {
			writer := pick(r, []*accountTable{rows, accounts(m.db)}) // the second has opened nothing
			err := m.write(ctx, r, writer, slices.Concat(guardedNames, freeNames))
			if err == nil {
				m.writes.Add(1)
			}
			return err
		})
	}
	m.repeat(id+5, 80*time.Millisecond, func(ctx context.Context, r *rand.Rand) error {
		if r.IntN(2) == 0 {
			return m.readAndCompare(ctx, r, rows, byName, nameOf)
		}
		return m.readAndCompare(ctx, r, rows, byTag, tagsOf)
	})
}

// versionsOfTags are two versions of the function of one index.
var versionsOfTags = [2]func(int, account) []string{
	func(_ int, u account) []string { return u.Tags[:min(len(u.Tags), 1)] },
	func(key int, u account) []string { return slices.Concat(u.Tags, nameOf(key, u)) },
}

// rebuildRepeatedly builds an index with each version in turn, uses it, and drops it. The table of the
// previous version goes on writing with its own function.
func (m *indexModel) rebuildRepeatedly() {
	ctx, r := m.t.Context(), rand.New(rand.NewPCG(m.seed, 30))
	untilDone := func(step func() error) {
		for err := step(); err != nil && !m.t.Failed(); err = step() {
			m.judge(err)
			time.Sleep(100 * time.Millisecond)
		}
	}

	previous := accounts(m.db)
	for round := 0; round < len(versionsOfTags) || m.ctx.Err() == nil; round++ {
		rows, keysOf := accounts(m.db), versionsOfTags[round%2]
		var index *accountIndex
		untilDone(func() (err error) {
			index, err = table.OpenIndex(ctx, rows, "changing", keysOf)
			return err
		})

		for i := 0; i < 20 && index != nil; i++ {
			if m.built.Load() { // before that, a duplicate would fail the build of the unique index
				m.judge(m.write(ctx, r, previous, freeNames))
				m.judge(m.readAndCompare(ctx, r, rows, index, keysOf))
			}
			time.Sleep(200 * time.Millisecond)
		}

		untilDone(func() error { return table.DropIndex(ctx, accounts(m.db), "changing") })
		previous = rows
	}
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func randomAccount(r *rand.Rand, names []string) account {
	u := account{Name: pick(r, names)}
	for range r.IntN(3) {
		u.Tags = append(u.Tags, pick(r, modelTags))
	}
	if r.IntN(4) == 0 {
		u.Ends = time.Now().Add(time.Duration(r.IntN(2000)) * time.Millisecond)
	}
	return u
}

func (m *indexModel) older() *accountTable {
	return olderAccounts(m.db).WithExpiry(func(u account) time.Time { return u.Ends })
}

// writeWithoutIndexes is a step of an older program. It may keep a guarded name, but never gives one.
func (m *indexModel) writeWithoutIndexes(ctx context.Context, r *rand.Rand) (err error) {
	rows, tags := m.older(), randomAccount(r, freeNames).Tags
	retag := func(u account, found bool) (account, error) {
		if !found {
			return u, table.Keep
		}
		u.Tags = tags
		return u, nil
	}

	switch {
	case r.IntN(3) == 0:
		_, err = rows.Update(ctx, r.IntN(hotRows), retag)
	case m.built.Load():
		err = m.write(ctx, r, rows, freeNames)
	default: // a duplicate would fail the build
		tags = []string{fmt.Sprint("old", r.IntN(9))} // outside the ranges of readAndCompare
		_, err = rows.Update(ctx, -1-r.IntN(coldRows), retag)
	}
	if err == nil {
		m.foreign.Add(1)
	}
	return err
}

// write makes one random write.
func (m *indexModel) write(ctx context.Context, r *rand.Rand, rows *accountTable, names []string) (err error) {
	k, k2, u, u2 := r.IntN(hotRows), r.IntN(hotRows), randomAccount(r, names), randomAccount(r, names)
	switch r.IntN(12) {
	case 0:
		err = rows.Put(ctx, k, u)
	case 1:
		err = rows.WithDB(m.db.WithTTL(2*time.Second)).Put(ctx, k, u)
	case 2:
		err = rows.WithDB(m.db.KeepTTL()).Put(ctx, k, u)
	case 3:
		err = rows.Insert(ctx, k, u)
	case 4, 5: // few keys, for group commits
		_, err = rows.Update(ctx, k%3, func(account, bool) (account, error) { return u, nil })
	case 6: // a later deadline
		_, err = rows.Update(ctx, k, func(old account, _ bool) (account, error) { old.Ends = u.Ends; return old, nil })
	case 7:
		_, version, _ := rows.GetVersioned(ctx, k)
		_, err = rows.CompareAndSwap(ctx, k, version, u)
	case 8:
		err = rows.Delete(ctx, k)
	case 9:
		_, err = rows.DeleteRange(ctx, table.Range[int]{From: &k, To: new(k + 2)})
	case 10:
		_, err = rows.PutAll(ctx, func(yield func(int, account) bool) { _ = yield(k, u) && yield(k2, u2) })
	case 11:
		seed := r.Uint64()
		err = m.db.Update(ctx, func(tx *skiff.Tx) error { return m.writeInTx(tx, seed, rows, names) })
	}
	return err
}

// writeInTx makes a few writes in a transaction, some of them without the indexes.
func (m *indexModel) writeInTx(tx *skiff.Tx, seed uint64, rows *accountTable, names []string) (err error) {
	r := rand.New(rand.NewPCG(seed, 0))
	first := r.IntN(hotRows - 1)
	for i := 0; i < 4 && err == nil; i++ {
		switch k := first + r.IntN(2); r.IntN(4) {
		case 0:
			err = rows.WithTx(tx).Delete(k)
		case 1:
			err = m.older().WithTx(tx).Put(k, randomAccount(r, freeNames))
		default:
			err = rows.WithTx(tx).Put(k, randomAccount(r, names))
		}
	}
	return err
}

var errRollBack = errors.New("the test discards the transaction")

// readAndCompare reads a random range of an index, sometimes after writes in the same transaction.
func (m *indexModel) readAndCompare(
	ctx context.Context, r *rand.Rand, rows *accountTable, index *accountIndex, keysOf func(int, account) []string,
) error {
	from, to := pick(r, slices.Concat(guardedNames, freeNames, modelTags)), "h"
	span := table.Range[string]{From: &from, To: &to}
	if r.IntN(2) == 0 {
		span, to = table.Equal(from), from+"\x00"
	}
	span.Reverse, span.Limit = r.IntN(2) == 0, r.IntN(3)*2
	writes, seed := r.IntN(3) == 0, r.Uint64()

	return m.db.Update(ctx, func(tx *skiff.Tx) error {
		if writes {
			if err := m.writeInTx(tx, seed, rows, freeNames); err != nil {
				return err
			}
		}

		start := time.Now()
		got, err := collect(index.WithTx(tx).Scan(span))
		if err != nil {
			return err
		}
		live, certain, err := m.liveRows(tx, start)
		if err != nil || !certain {
			return cmp.Or(err, errRollBack)
		}

		want := hitsOf(live, keysOf, func(key string) bool { return from <= key && key < to }, span)
		if m.read.Add(1); describeHits(got) != describeHits(want) {
			m.t.Errorf("the index differs from the table: got %s, want %s", describeHits(got), describeHits(want))
		}
		return errRollBack
	})
}

// liveRows scans the table without the indexes, and checks that the guarded names are unique. certain
// is false if a row has expired since start.
func (m *indexModel) liveRows(tx *skiff.Tx, start time.Time) (live []table.Row[int, account], certain bool, _ error) {
	plain := accounts(m.db).WithExpiry(nil).WithTx(tx)
	all, err := collect(plain.Scan(table.Range[int]{From: new(0)}))
	if err != nil {
		return nil, false, err
	}

	certain = true
	owners := map[string]int{}
	for _, row := range all {
		if ends := row.Value.Ends; !ends.IsZero() && time.Now().After(ends) {
			certain = certain && start.After(ends)
			continue
		}

		if other, taken := owners[row.Value.Name]; taken && strings.HasPrefix(row.Value.Name, "g") {
			m.t.Errorf("rows %d and %d share the unique key %q", other, row.Key, row.Value.Name)
		}
		owners[row.Value.Name] = row.Key
		live = append(live, row)
	}
	return live, certain, nil
}

// hitsOf is the model of Index.Scan, for the hot rows.
func hitsOf(
	rows []table.Row[int, account], keysOf func(int, account) []string,
	match func(string) bool, span table.Range[string],
) (hits []accountHit) {
	for _, row := range rows {
		for _, key := range slices.Compact(slices.Sorted(slices.Values(keysOf(row.Key, row.Value)))) {
			if match(key) {
				hits = append(hits, accountHit{By: key, Key: row.Key, Value: row.Value})
			}
		}
	}

	slices.SortFunc(hits, func(a, b accountHit) int {
		return cmp.Or(cmp.Compare(a.By, b.By), cmp.Compare(a.Key, b.Key))
	})
	if span.Reverse {
		slices.Reverse(hits)
	}
	if span.Limit > 0 {
		hits = hits[:min(len(hits), span.Limit)]
	}
	return hits
}

func describeHits(hits []accountHit) (text string) {
	for _, h := range hits {
		text += fmt.Sprintf("[%q %d %q %q]", h.By, h.Key, h.Value.Name, h.Value.Tags)
	}
	return text
}

// checkEnd checks the cold rows, and that no record outlives its row.
func (m *indexModel) checkEnd() {
	t, ctx, rows := m.t, m.t.Context(), accounts(m.db)
	byName, byTag := openBoth(t, rows)
	time.Sleep(5 * time.Second) // all deadlines and TTLs pass

	all := must(collect(rows.Scan(ctx, table.Range[int]{})))(t)
	everything := func(string) bool { return true }
	for index, keysOf := range map[*accountIndex]func(int, account) []string{byName: nameOf, byTag: tagsOf} {
		got := must(collect(index.Scan(ctx, table.Range[string]{})))(t)
		if want := hitsOf(all, keysOf, everything, table.Range[string]{}); describeHits(got) != describeHits(want) {
			t.Errorf("the index differs from the table at the end: got %d hits, want %d", len(got), len(want))
		}
	}

	must(rows.DeleteRange(ctx, table.Range[int]{}))(t)
	equal(t, "records of an empty table", indexRecords(t, m.db), "dd")
}
