package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

// Counters is a workload that increments counters with each kind of conditional write, with
// transactions that retry on a conflict, and with the group commit of table.Update.
//
// At the end, each step of a counter from n to n+1 must be explained by exactly one acknowledged
// increment, or by an increment with an unknown outcome. An unexplained step means that an
// increment was applied twice, or that it was applied and its retry was reported as a conflict.
var Counters = Workload{"counters", func(s *scope) work {
	c := &counters{scope: s}
	for range counterKinds {
		c.steps = append(c.steps, map[int]*counterStep{})
	}
	return c
}}

// counterKinds are the ways to increment a counter from n to n+1, given its version. They return
// the new version if the API does.
var counterKinds = []struct {
	name      string
	increment func(ctx context.Context, db *skiff.DB, key []byte, n int, version uint64) (uint64, error)
}{
	{"swap", func(ctx context.Context, db *skiff.DB, key []byte, n int, version uint64) (uint64, error) {
		return db.CompareAndSwap(ctx, key, version, fmt.Append(nil, n+1))
	}},
	{"value", func(ctx context.Context, db *skiff.DB, key []byte, n int, _ uint64) (uint64, error) {
		if n == 0 {
			return db.PutIfAbsent(ctx, key, []byte("1"))
		}
		var b leveldb.Batch
		b.Put(key, fmt.Append(nil, n+1))
		return db.WriteIf(ctx, &b, skiff.IfValue(key, fmt.Append(nil, n)))
	}},
	// The counter's value is also the number of step keys: each is written once.
	{"absence", func(ctx context.Context, db *skiff.DB, key []byte, n int, _ uint64) (uint64, error) {
		step := func(n int) []byte { return fmt.Appendf(nil, "%s-%d", key, n) }
		var b leveldb.Batch
		b.Put(key, fmt.Append(nil, n+1))
		b.Put(step(n+1), nil)
		conditions := []skiff.Condition{skiff.IfAbsent(step(n + 1))}
		if n > 0 {
			conditions = append(conditions, skiff.IfPresent(step(n)), skiff.IfPresent(key))
		}
		return db.WriteIf(ctx, &b, conditions...)
	}},
	// This counter is also stored in an extension's key space, like the cursor of an extension that
	// copies data.
	{cursorCounter, func(ctx context.Context, db *skiff.DB, key []byte, n int, _ uint64) (uint64, error) {
		var b leveldb.Batch
		b.Put(key, fmt.Append(nil, n+1))
		at := skiff.IfAbsent(key)
		if n > 0 {
			at = skiff.IfValue(key, fmt.Append(nil, n))
		}
		return db.WriteIf(ctx, &b, db.Extension(cursorCounter).Also(&b, at))
	}},
	{"transaction", func(ctx context.Context, db *skiff.DB, key []byte, n int, _ uint64) (uint64, error) {
		tr, err := db.WithContext(ctx).OpenTransaction()
		if err != nil {
			return 0, fmt.Errorf("%w: %w", skiff.ErrNotApplied, err)
		}
		defer tr.Discard()

		switch found, err := counterValue(tr.Get(key, nil)); {
		case err != nil:
			return 0, fmt.Errorf("%w: %w", skiff.ErrNotApplied, err)
		case found != n:
			return 0, skiff.ErrConflict
		}

		if err := tr.Put(key, fmt.Append(nil, n+1), nil); err != nil {
			return 0, err
		}
		return 0, tr.Commit()
	}},
	{name: tableCounter}, // reads the counter itself; see incrementInGroup
}

const cursorCounter, tableCounter = "cursor", "table"

// counters holds the outcomes of the steps of each counter.
type counters struct {
	*scope
	steps []map[int]*counterStep // by kind, and by the value after the step
}

type counterStep struct {
	acknowledged int
	unknown      int
	version      uint64 // of the acknowledged write
}

func (c *counters) begin(context.Context) error { return nil }

func (c *counters) client(cl *client) (step func()) {
	return func() {
		if kind := cl.rnd.IntN(len(counterKinds)); counterKinds[kind].name == tableCounter {
			c.incrementInGroup(cl, kind)
		} else {
			c.increment(cl, kind)
		}
	}
}

func (c *counters) counter(kind int) []byte { return c.key(counterKinds[kind].name) }

// increment retries on conflicts, until the increment is applied or fails with another error.
func (c *counters) increment(cl *client, kind int) {
	ctx, cancel := cl.opContext()
	defer cancel()
	db := cl.db()
	if cl.rnd.IntN(8) == 0 {
		db = db.WithConsistency(skiff.StaleReads) // makes conflicts more likely
	}

	for {
		n, version, err := c.read(ctx, db, kind)
		if !c.answered(err) {
			return
		}

		cl.attempted()
		version, err = counterKinds[kind].increment(ctx, db, c.counter(kind), n, version)
		c.record(kind, n+1, version, c.wrote(err))
		if !errors.Is(err, skiff.ErrConflict) {
			return
		}
		time.Sleep(time.Millisecond) // until a stale read can return a newer value
	}
}

var errDeclined = errors.New("declined")

// incrementInGroup calls Update on one table concurrently, each call with its own timeout. Some
// update functions return an error, and their changes must not be committed. The table's JSON
// encoding of the number matches the format of the other counters.
func (c *counters) incrementInGroup(cl *client, kind int) {
	counters := table.New[string, int](cl.db(), c.prefix)
	var calls sync.WaitGroup
	defer calls.Wait()

	for range 1 + cl.rnd.IntN(4) {
		ctx, cancel := cl.opContext()
		declines := cl.rnd.IntN(8) == 0
		calls.Go(func() {
			defer cancel()
			step := 0 // result of the function's last run, the only run that can be applied
			n, err := counters.Update(ctx, tableCounter, func(n int, _ bool) (int, error) {
				cl.attempted()
				if declines {
					return n + 1, errDeclined
				}
				step = n + 1
				return step, nil
			})

			if err == nil && n != step {
				c.failf("%s: the step to %d has returned %d", tableCounter, step, n)
			}
			if err != errDeclined {
				c.record(kind, step, 0, c.committed(err))
			}
		})
	}
}

func (c *counters) read(ctx context.Context, db *skiff.DB, kind int) (n int, version uint64, err error) {
	value, version, err := db.GetVersioned(ctx, c.counter(kind))
	n, err = counterValue(value, err)
	return n, version, err
}

func (c *counters) record(kind, n int, version uint64, o outcome) {
	c.mu.Lock()
	defer c.mu.Unlock()
	step := c.steps[kind][n]
	if step == nil {
		step = &counterStep{}
		c.steps[kind][n] = step
	}

	switch o {
	case applied:
		step.acknowledged++
		step.version = version
	case unknown:
		step.unknown++
	}
}

// check compares the counters of each member with the outcomes of the steps.
func (c *counters) check(ctx context.Context) {
	c.t.Helper()
	c.everywhere(func(node int, db *skiff.DB) {
		for kind, steps := range c.steps {
			n, version, err := c.read(ctx, db, kind)
			if err != nil {
				c.failf("node %d: %v", node, err)
				continue
			}
			for _, wrong := range checkCounter(steps, n, version) {
				c.failf("node %d: %s: %s", node, counterKinds[kind].name, wrong)
			}
		}

		if err := c.compareCursor(ctx, db); err != nil {
			c.failf("node %d: %v", node, err)
		}
	})
}

// compareCursor compares the counter in the user key space with its copy in the extension's key
// space.
func (c *counters) compareCursor(ctx context.Context, db *skiff.DB) error {
	return db.View(ctx, func(tx *skiff.Tx) error {
		key := c.key(cursorCounter)
		n, err := counterValue(tx.Get(key))
		own, err2 := counterValue(tx.Extension(cursorCounter).Get(key))
		if err := errors.Join(err, err2); err != nil {
			return err
		}
		if n != own {
			return fmt.Errorf("the counter is at %d, and the extension's cursor at %d", n, own)
		}
		return nil
	})
}

// checkCounter checks a counter whose final value is n. It reports steps up to n that no client can
// have made, acknowledged steps beyond n, steps acknowledged twice, and versions that do not
// increase.
func checkCounter(steps map[int]*counterStep, n int, version uint64) (wrong []string) {
	report := func(format string, args ...any) { wrong = append(wrong, fmt.Sprintf(format, args...)) }
	last := uint64(0)

	for i := 1; i <= slices.Max(append(slices.Collect(maps.Keys(steps)), n)); i++ {
		step := steps[i]
		if step == nil {
			step = &counterStep{}
		}
		switch {
		case step.acknowledged > 1:
			report("the step to %d was acknowledged %d times", i, step.acknowledged)
		case step.acknowledged == 1 && i > n:
			report("the step to %d was acknowledged, and the counter is at %d", i, n)
		case step.acknowledged == 1 && step.version != 0 && step.version <= last:
			report("the step to %d has version %d, and one before it %d", i, step.version, last)
		case step.acknowledged == 0 && step.unknown == 0 && i <= n:
			report("nobody made the step to %d", i)
		}
		last = max(last, step.version)
	}

	if version < last {
		report("the counter has version %d, and a step %d", version, last)
	}
	return wrong
}

func counterValue(value []byte, err error) (int, error) {
	if err == leveldb.ErrNotFound {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(value))
}
