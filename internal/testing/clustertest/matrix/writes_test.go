package matrix_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/table"
)

// write is an operation that changes the keys under a prefix.
type write struct {
	name string
	do   func(call) error
	// exempt names the handles on which it differs from the other writes. Its godoc must say so.
	exempt []string
	// undoes means that a call that fails revokes its lease, so it must leave nothing.
	undoes bool
}

var (
	two          = []byte("2")
	staleHandles = []string{"StaleReads"}
	leaseHandles = []string{"WithTTL", "lease", "unknown lease"}
)

var writes = []write{
	{name: "Put", do: func(c call) error { return c.bound().Put(c.key("k"), two, nil) }},
	{name: "Delete", do: func(c call) error { return c.bound().Delete(c.key("k"), nil) }},
	{name: "Write", do: func(c call) error { return c.bound().Write(c.batch(), nil) }},
	{name: "WriteIf", do: func(c call) error {
		return errOf(c.db.WriteIf(c.ctx, c.batch(), skiff.IfValue(c.key("k"), []byte("1"))))
	}},
	{name: "Append", do: func(c call) error { return errOf(c.db.Append(c.ctx, c.key(""), two)) }},
	{name: "AppendLeased", do: appendLeased, exempt: leaseHandles, undoes: true},
	{name: "DeleteRange", do: func(c call) error { return errOf(c.db.DeleteRange(c.ctx, c.keys())) }},
	{name: "UpdateVersioned", do: storeCount},
	{name: "Table.Put", do: func(c call) error { return c.table().Put(c.ctx, "k", 2) }},
	{name: "Table.PutAll", do: func(c call) error { return errOf(c.table().PutAll(c.ctx, maps.All(map[string]int{"k": 2, "l": 2}))) }},
	{name: "Table.Insert", do: func(c call) error { return c.table().Insert(c.ctx, "new", 2) }},
	{name: "Table.CompareAndSwap", do: func(c call) error { return errOf(c.table().CompareAndSwap(c.ctx, "k", c.version, 2)) }},
	{name: "Table.CompareAndSwap that reads the row", do: func(c call) error {
		return errOf(table.New[string, any](c.db, c.name).CompareAndSwap(c.ctx, "k", c.version, 2))
	}},
	{name: "Table.Delete", do: func(c call) error { return c.table().Delete(c.ctx, "k") }},
	{name: "Table.CompareAndDelete", do: func(c call) error { return c.table().CompareAndDelete(c.ctx, "k", c.version) }},
	{name: "Table.DeleteExisting", do: func(c call) error { return c.table().DeleteExisting(c.ctx, "k") }},
	{name: "Table.DeleteExisting of a strict table", do: func(c call) error { return c.expiring(2).DeleteExisting(c.ctx, "k") }},
	{name: "Table.Insert over an expired row", do: func(c call) error { return c.expiring(1).Insert(c.ctx, "k", 2) }},
	{name: "Table.DeleteRange", do: func(c call) error { return errOf(c.table().DeleteRange(c.ctx, allRows)) }},
	{name: "Table.Update", do: func(c call) error { return errOf(c.table().Update(c.ctx, "k", increment)) }},
	{
		name:   "Table.Update with Keep",
		do:     func(c call) error { return errOf(c.table().Update(c.ctx, "k", removeIfFound)) },
		exempt: staleHandles,
	},
	{name: "table.Tx.DeleteRange", do: deleteRowsInTx, exempt: staleHandles},
	{name: "bulk.Run", do: func(c call) error {
		return bulk.Run(c.ctx, c.db, func(_ context.Context, w *bulk.Writer) error { return w.Write(c.batch()) })
	}},
	{name: "table.Writer.Put", do: func(c call) error {
		other := c.db.WithoutTTL() // the row must get the TTL of the table's handle
		return bulk.Run(c.ctx, other, func(_ context.Context, w *bulk.Writer) error { return c.table().WithWriter(w).Put("k", 2) })
	}},
	{name: "lock.Try", do: tryLock, exempt: leaseHandles, undoes: true},
	{name: "link.AddTo", do: func(c call) error { return link.AddTo(c.ctx, c.db, c.key("set"), "element") }},
}

func errOf[T any](_ T, err error) error { return err }

func (c call) batch() *leveldb.Batch {
	var b leveldb.Batch
	b.Put(c.key("k"), two)
	return &b
}

func appendLeased(c call) error {
	_, _, err := c.db.AppendLeased(c.ctx, time.Hour, c.key(""), two)
	return err
}

func storeCount(c call) error {
	return errOf(c.db.UpdateVersioned(c.ctx, func(tx *skiff.Tx) error {
		rows, err := c.table().WithTx(tx).Count(allRows)
		if err != nil {
			return err
		}
		return tx.Put(c.key("count"), fmt.Append(nil, rows))
	}))
}

func increment(n int, _ bool) (int, error) { return n + 1, nil }

func removeIfFound(_ int, found bool) (int, error) {
	if found {
		return 0, table.Remove
	}
	return 0, table.Keep
}

func deleteRowsInTx(c call) error {
	return c.db.Update(c.ctx, func(tx *skiff.Tx) error { return errOf(c.table().WithTx(tx).DeleteRange(allRows)) })
}

func tryLock(c call) error {
	return errOf(lock.Try(c.ctx, c.db, c.name, lock.Options{TTL: time.Hour, Value: two}))
}

// Each write honors the option of its handle, and otherwise has the same effect as on a plain handle.
// Its error tells the truth, wherever the deadline interrupts it.
func TestWrites(t *testing.T) {
	testmode.OnlyFull(t)
	forEachHandle(t, func(f *fixture) {
		db := f.open(f.follower)
		var results []result
		for _, w := range writes {
			if !slices.Contains(w.exempt, f.handle.name) {
				results = append(results, f.checkAtEachDeadline(db, w))
			}
		}
		if f.handle.expires || f.handle.dropsTTL {
			time.Sleep(ttl + ttl/3) // expiry may be late
		}
		for _, r := range results {
			f.checkExpiry(r)
		}
	})
}

// result is what one call of a write returned and left.
type result struct {
	write       string
	prefix      prefix
	err         error
	outcome     error // nil if the write has taken effect
	timedOut    bool
	state       []string // after the call and its cleanup have finished
	atSlowVoter []string // when the call returned
}

// timeouts returns the timeouts to try for one write, in ascending order. They are one round trip
// apart, so that one falls between each two steps. Without SKIFF_TEST_DEEP, only one is short.
func timeouts() (all []time.Duration) {
	timeout := func(roundTrips int) time.Duration { return time.Duration(roundTrips)*2*linkDelay + time.Microsecond }
	if !testmode.Deep() {
		return []time.Duration{timeout(rand.IntN(8)), time.Second}
	}
	for roundTrips := range 100 {
		all = append(all, timeout(roundTrips))
	}
	return append(all, time.Second)
}

// checkAtEachDeadline repeats a write until it finishes in time, and returns the last result.
func (f *fixture) checkAtEachDeadline(db *skiff.DB, w write) (r result) {
	model := f.runWrite(f.model, w, time.Minute)
	require.NoError(f.t, model.err)
	if slices.Equal(model.state, initialState) {
		f.t.Fatalf("%s changes nothing on the plain handle", w.name)
	}
	for _, timeout := range timeouts() {
		r = f.runWrite(db, w, timeout)
		if problem := r.problem(f.handle, model.state); problem != "" {
			f.t.Errorf("%s, with a timeout of %v, returned %v: %s", w.name, timeout, r.err, problem)
			return r
		}
		if !r.timedOut {
			return r
		}
	}
	f.t.Errorf("%s always times out: %v", w.name, r.err)
	return r
}

func (f *fixture) runWrite(db *skiff.DB, w write, timeout time.Duration) result {
	r := result{write: w.name, prefix: f.newPrefix()}
	ctx, cancel := context.WithTimeout(f.t.Context(), timeout)
	defer cancel()
	r.err = w.do(call{prefix: r.prefix, ctx: ctx, db: db})
	r.timedOut = ctx.Err() != nil || errors.Is(r.err, context.DeadlineExceeded) // CommitAll gives up early
	r.atSlowVoter = f.state(f.cluster.DB(f.slowVoter), r.prefix)
	r.outcome = f.outcome(w, r.err)
	time.Sleep(3 * slowDelay) // a write that was wrongly reported as failed would arrive by then
	r.state = f.state(f.model, r.prefix)
	return r
}

// outcome returns nil if a write that returned err has taken effect, and otherwise the reason.
func (f *fixture) outcome(w write, err error) error {
	e, ok := errors.AsType[*skiff.Error](err)
	switch {
	case err != nil && w.undoes:
		return skiff.ErrNotApplied
	case errors.Is(err, skiff.ErrNotEverywhere):
		return nil
	case ok && e.Token != "":
		return errOf(f.model.Resolve(f.t.Context(), e.Token))
	}
	return err
}

// problem returns how r differs from what the handle promises, or "". want is the model's state.
func (r result) problem(h handle, want []string) string {
	applied := r.outcome == nil
	mayBeApplied := applied || errors.Is(r.outcome, skiff.ErrUnknownOutcome) && !h.refusesWrites
	switch {
	case applied && h.refusesWrites:
		return "want a refusal"
	case applied && !slices.Equal(r.state, want):
		return fmt.Sprintf("it left %q, want %q", r.state, want)
	case !mayBeApplied && !slices.Equal(r.state, initialState):
		return fmt.Sprintf("it left %q, want no change", r.state)
	case r.err != nil && !r.timedOut && !h.refusesWrites:
		return "want no error"
	case r.err == nil && h.everywhere && !slices.Equal(r.atSlowVoter, want):
		return fmt.Sprintf("the slow voter had %q, want %q", r.atSlowVoter, want)
	}
	return ""
}

// checkExpiry checks that the keys of a write have expired if its handle has a TTL, and only then.
func (f *fixture) checkExpiry(r result) {
	left := f.state(f.model, r.prefix)
	switch {
	case f.handle.expires && len(left) > 0 && !slices.Equal(left, initialState):
		f.t.Errorf("%s: %q is left after the TTL, want its keys to expire", r.write, left)
	case !f.handle.expires && !slices.Equal(left, r.state):
		f.t.Errorf("%s: %q is left, want %q to stay", r.write, left, r.state)
	}
}

// initialState is the state of a new prefix.
var initialState = []string{"1"}

// state returns the values that a node now has under a prefix, also in the key space of locks. It
// omits the keys and the ends of long values, which differ from call to call.
func (f *fixture) state(node *skiff.DB, p prefix) (state []string) {
	node = node.WithConsistency(skiff.StaleReads)
	for _, db := range []*skiff.DB{node, node.Extension("user/lock")} {
		it := db.NewIterator(p.keys(), nil)
		for it.Next() {
			state = append(state, fmt.Sprintf("%.4s", it.Value()))
		}
		it.Release()
		require.NoError(f.t, it.Error())
	}
	return state
}
