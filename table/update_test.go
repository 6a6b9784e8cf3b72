package table_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

func increment(n int, _ bool) (int, error) { return n + 1, nil }

var errDeclined = errors.New("declined")

// hotKey is one row of a client's table. Calls that start at one instant of the fake clock are in
// one group, since its read takes longer.
type hotKey struct {
	*skifftest.Cluster
	t     *testing.T
	table *table.Table[string, string]
}

func onHotKey(t *testing.T, nodes int, test func(*testing.T, hotKey)) {
	t.Helper()
	inCluster(t, nodes, func(t *testing.T, c *skifftest.Cluster) {
		h := hotKey{c, t, table.New[string, string](c.Client(), "t/")}
		require.NoError(t, c.Client().Put([]byte("warm up"), nil, nil)) // connects, and opens the session
		test(t, h)
		equal(t, "queues that are left", h.table.Queues(), 0)
	})
}

// caller is one call of Update. Read its fields after done is closed.
type caller struct {
	t        *testing.T
	cancel   context.CancelFunc
	done     chan struct{}
	saw      []string // the arguments of the function
	value    string
	err      error
	panicked any
	returned time.Time // zero after a panic or an exit
}

// add starts a call that appends text to the value. hook, if any, is part of each run of its function.
func (h hotKey) add(text string, hook func(run int) error) *caller {
	return h.addWithin(h.t.Context(), text, hook)
}

func (h hotKey) addWithin(ctx context.Context, text string, hook func(run int) error) *caller {
	c := &caller{t: h.t, done: make(chan struct{})}
	ctx, c.cancel = context.WithCancel(ctx)

	go func() {
		defer close(c.done)
		defer func() { c.panicked = recover() }()
		c.value, c.err = h.table.Update(ctx, "k", func(old string, found bool) (_ string, err error) {
			equal(h.t, "found", found, old != "")
			c.saw = append(c.saw, old)
			if hook != nil {
				err = hook(len(c.saw))
			}
			return old + text, err
		})
		c.returned = time.Now()
	}()

	synctest.Wait() // it is in the queue
	return c
}

func (c *caller) want(value string, saw ...string) {
	c.t.Helper()
	<-c.done
	require.NoError(c.t, c.err)
	equal(c.t, "result", c.value, value)
	equal(c.t, "arguments", c.saw, saw)
}

func (c *caller) wantError(targets ...error) {
	c.t.Helper()
	<-c.done
	wantError(c.t, c.err, targets...)
	equal(c.t, "result", c.value, "")
}

func (c *caller) token() skiff.Token {
	<-c.done
	e, ok := errors.AsType[*skiff.Error](c.err)
	if !ok {
		c.t.Fatalf("got %v, want a *skiff.Error", c.err)
	}
	return e.Token
}

func decline(int) error { return errDeclined }

func sleep(d time.Duration) func(int) error {
	return func(int) error { time.Sleep(d); return nil }
}

// duringCommit is a hook for the last member of a group.
func duringCommit(do func()) func(int) error {
	return func(int) error { time.AfterFunc(delay/2, do); return nil }
}

// conflict is a hook that overwrites the row with "x" in its first run.
func (h hotKey) conflict(run int) error {
	if run > 1 {
		return nil
	}
	return h.table.Put(h.t.Context(), "k", "x")
}

func TestGroupAppliesCallsInOrderInOneCommit(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		w := watch(t, h.table)
		w.want("progress")

		a, b, c := h.add("a", nil), h.add("b", nil), h.add("c", nil)
		a.want("a", "")
		b.want("ab", "a")
		c.want("abc", "ab")
		w.want("put k=abc", "progress")
	})
}

func TestCallsDuringACommitFormTheNextGroup(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		w := watch(t, h.table)
		w.want("progress")

		committing := make(chan struct{})
		a := h.add("a", duringCommit(func() { close(committing) }))
		<-committing
		b, leaves, c := h.add("b", nil), h.add("-", nil), h.add("c", nil)
		leaves.cancel()
		leaves.wantError(skiff.ErrNotApplied, context.Canceled)

		a.want("a", "")
		b.want("ab", "a")
		c.want("abc", "ab")
		w.want("put k=a", "put k=abc")
	})
}

// The panic and the exit also show that functions run on their callers' goroutines.
func TestFunctionThatFailsPanicsOrExitsIsLeftOut(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		begun := time.Now()
		a := h.add("a", nil)
		fails := h.add("-", decline)
		panics := h.add("-", func(int) error { panic("boom") })
		exits := h.add("-", func(int) error { runtime.Goexit(); return nil })
		h.add("b", nil).want("ab", "a")

		a.want("a", "")
		fails.wantError(errDeclined)
		if fails.err != errDeclined {
			t.Errorf("the error was wrapped: %v", fails.err)
		}

		<-panics.done
		<-exits.done
		if panics.panicked != "boom" {
			t.Errorf("the call whose function panics has panicked with %v, want boom", panics.panicked)
		}
		if exits.panicked != nil || !exits.returned.IsZero() {
			t.Errorf("the call whose function calls Goexit is %+v, want neither a panic nor a return", exits)
		}
		if took := time.Since(begun); took >= 100*time.Millisecond {
			t.Errorf("the calls took %v, want less than 100ms", took)
		}
		wantValue(t, h.table, "k", "ab")
	})
}

func TestNothingIsWrittenIfAllFunctionsFail(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		h.add("-", decline).wantError(errDeclined)
		<-h.add("-", func(int) error { panic("boom") }).done
		_, err := h.table.Get(t.Context(), "k")
		wantError(t, err, skiff.ErrNotFound)
	})
}

// A call that joins a group during its read must not fail on a value from before the call.
func TestErrorOfALateCallIsLinearizable(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		first := h.add("-", decline)
		time.Sleep(delay * 3 / 2) // the node has opened the snapshot; the client does not know yet
		require.NoError(t, table.New[string, string](h.DB(0), "t/").Put(t.Context(), "k", "x"))

		var late *caller
		declineIfAbsent := func(int) error {
			if latestInput := late.saw[len(late.saw)-1]; latestInput == "" {
				return errDeclined
			}
			return nil
		}
		late = h.add("a", declineIfAbsent)

		const result, inputFromOldSnapshot, inputOfRetry = "xa", "", "x"
		late.want(result, inputFromOldSnapshot, inputOfRetry)
		first.wantError(errDeclined)
	})
}

// Even with a codec that copies nothing, no function sees what a failed one did to its argument.
func TestEachRunGetsAFreshValue(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		blobs := table.New[int, []byte](h.Client(), "b/").WithValues(table.Raw{})

		var calls sync.WaitGroup
		var results [3][]byte
		for i, fn := range []func([]byte, bool) ([]byte, error){
			func([]byte, bool) ([]byte, error) { return []byte{1}, nil },
			func(b []byte, _ bool) ([]byte, error) { b[0] = 99; return b, errDeclined },
			func(b []byte, _ bool) ([]byte, error) { b[0]++; return b, nil },
		} {
			calls.Go(func() { results[i], _ = blobs.Update(t.Context(), 7, fn) })
			synctest.Wait()
		}
		calls.Wait()

		equal(t, "results", results, [3][]byte{{1}, nil, {2}})
	})
}

func TestSlowFunctionGoesOnAlone(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		begun := time.Now()
		a, slow, b := h.add("a", sleep(99*time.Millisecond)), h.add("s", sleep(time.Second)), h.add("b", nil)

		a.want("a", "")
		b.want("ab", "a")
		if waited := b.returned.Sub(begun); waited < 199*time.Millisecond || waited > 220*time.Millisecond {
			t.Errorf("the group took %v, want 99 ms, 100 ms and a transaction", waited)
		}

		slow.want("abs", "a", "ab")
	})
}

func TestSlowFunctionRunsOnceWithoutContention(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		h.add("s", sleep(time.Second)).want("s", "")
		h.add("-", func(int) error { time.Sleep(time.Second); return errDeclined }).wantError(errDeclined)
		wantValue(t, h.table, "k", "s")
	})
}

func TestFunctionMayUpdateItsOwnKey(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		h.add("a", func(run int) (err error) {
			if run == 1 {
				_, err = h.table.Update(t.Context(), "k", func(string, bool) (string, error) { return "inner", nil })
			}
			return err
		}).want("innera", "", "inner")
	})
}

func TestResultsAndErrorsWaitForTheCommit(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		h.SlowDisk(0, 50*time.Millisecond)

		begun := time.Now()
		fails, a := h.add("-", decline), h.add("a", nil)

		fails.wantError(errDeclined)
		a.want("a", "")
		if !fails.returned.Equal(a.returned) || a.returned.Sub(begun) < 50*time.Millisecond {
			t.Errorf("returned after %v and %v, want both together, after at least 50ms",
				fails.returned.Sub(begun), a.returned.Sub(begun))
		}
	})
}

func TestAfterAConflictAllRunAgainWithoutThoseThatLeft(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		a, leaves := h.add("a", nil), h.add("-", nil)
		failsOnce := h.add("b", func(run int) error { return []error{errDeclined, nil}[run-1] })
		c := h.add("c", func(run int) error { leaves.cancel(); return h.conflict(run) })

		a.want("xa", "", "x")
		leaves.wantError(skiff.ErrUnknownOutcome, context.Canceled)
		equal(t, "runs of the caller that left", len(leaves.saw), 1)
		failsOnce.want("xab", "a-", "xa")
		c.want("xabc", "a-", "xab")
		wantValue(t, h.table, "k", "xabc")
	})
}

func TestAfterTooLargeEachIsRetriedAlone(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		o := skiff.DialOptions{Transport: h.Transport("limited")}
		o.MaxValueSize = 1000
		db, err := skiff.Dial(t.Context(), []string{h.Address(0)}, o)
		require.NoError(t, err)
		defer db.Close()
		h.table = table.New[string, string](db, "t/")

		a, large, b := h.add("a", nil), h.add(strings.Repeat("-", 2000), nil), h.add("b", nil)

		large.wantError(skiff.ErrTooLarge)
		<-a.done
		<-b.done
		require.NoError(t, errors.Join(a.err, b.err))
		if got := a.value + " " + b.value; got != "a ab" && got != "ba b" {
			t.Errorf("the results are %q, want 'a ab' or 'ba b'", got)
		}
		if got := len(b.saw[0]); got != 2001 { // the 1 byte of a, and the 2,000 of large
			t.Errorf("in the group, b saw %d bytes, want 2001", got)
		}
	})
}

func TestCallerThatLeavesDuringTheCommit(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		leaves, failed := h.add("a", nil), h.add("-", decline)
		stays := h.add("b", duringCommit(func() { leaves.cancel(); failed.cancel() }))

		leaves.wantError(skiff.ErrUnknownOutcome, context.Canceled)
		failed.wantError(skiff.ErrNotApplied, context.Canceled)
		stays.want("ab", "a")
		if !leaves.returned.Before(stays.returned) || errors.Is(failed.err, errDeclined) {
			t.Errorf("got %+v, %+v, want the first to return early, and the second without errDeclined", leaves, failed)
		}
		wantValue(t, h.table, "k", "ab")
	})
}

// The row is absent before and after the Delete, so the group has no conflict.
func TestGroupDoesNotFollowTheNextWriteOfACallerThatLeft(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		leaves := h.add("-", nil)
		stays := h.add("b", func(run int) error {
			if run > 1 {
				return nil
			}
			leaves.cancel()
			<-leaves.done
			return h.table.Delete(t.Context(), "k")
		})

		leaves.wantError(skiff.ErrUnknownOutcome, context.Canceled)
		stays.want("b", "-", "")
		wantValue(t, h.table, "k", "b")
	})
}

// The commit's lease is granted after the caller has left, and must not be refused for that.
func TestCallerThatLeavesBeforeTheLeaseIsGranted(t *testing.T) {
	onHotKey(t, 3, func(t *testing.T, h hotKey) {
		h.table = table.New[string, string](h.DB(h.WaitLeader()).WithTTL(time.Hour), "t/")
		leaves := h.add("-", nil)
		stays := h.add("b", func(int) error { leaves.cancel(); <-leaves.done; return nil })

		stays.want("b", "-", "")
		wantValue(t, h.table, "k", "b")
	})
}

// A caller that left and called again could otherwise prevent each commit of the others.
func TestRunAfterALeaveAdmitsNobody(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		w := watch(t, h.table)
		w.want("progress")

		leaves := h.add("-", nil)
		stays := h.add("b", func(int) error { leaves.cancel(); return sleep(delay)(0) })
		<-leaves.done
		again := h.add("c", nil)

		stays.want("b", "-", "")
		again.want("bc", "b")
		w.want("put k=b", "put k=bc")
	})
}

func TestCallerThatLeavesBeforeItsResultIsNotApplied(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		ctx, cancel := context.WithCancelCause(t.Context())
		first := h.add("-", nil)
		inFunction := h.addWithin(ctx, "-", func(int) error { cancel(skiff.ErrLeaseEnded); return nil })
		a := h.add("a", nil)

		first.cancel() // the call that started the group
		first.wantError(skiff.ErrNotApplied, context.Canceled)
		inFunction.wantError(skiff.ErrNotApplied, context.Canceled) // the cause adds no second outcome
		a.want("a", "")

		h.addWithin(ctx, "-", nil).wantError(skiff.ErrNotApplied, context.Canceled)
		wantValue(t, h.table, "k", "a")
	})
}

func TestLastCallerGetsTheTokenAndItsOwnDeadline(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		h.SlowDisk(0, 50*time.Millisecond)
		ctx, cancel := context.WithTimeoutCause(t.Context(), 20*time.Millisecond, errDeclined)
		defer cancel()

		a := h.addWithin(ctx, "a", nil)
		a.wantError(skiff.ErrUnknownOutcome, context.DeadlineExceeded, errDeclined)
		if errors.Is(a.err, context.Canceled) {
			t.Errorf("%v is also a cancellation", a.err)
		}

		_, err := h.Client().Resolve(t.Context(), a.token())
		require.NoError(t, err)
		wantValue(t, h.table, "k", "a")
	})
}

func TestFailedFunctionInAGroupWithUnknownOutcome(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		a, b := h.add("a", nil), h.add("b", nil)
		failed := h.add("-", func(int) error {
			time.AfterFunc(delay/2, func() { h.Client().Close() })
			return errDeclined
		})

		a.wantError(skiff.ErrUnknownOutcome)
		b.wantError(skiff.ErrUnknownOutcome)
		failed.wantError(skiff.ErrNotApplied)
		if a.token() == "" || a.token() != b.token() {
			t.Errorf("the tokens are %q and %q, want the same one, not empty", a.token(), b.token())
		}
		if failed.token() != "" || errors.Is(failed.err, errDeclined) {
			t.Errorf("the failed call has %v with the token %q, want neither errDeclined nor a token", failed.err, failed.token())
		}
	})
}

func TestUpdateWithoutQuorum(t *testing.T) {
	onHotKey(t, 3, func(t *testing.T, h hotKey) {
		h.table = table.New[string, string](h.DB(0), "t/")
		h.Partition([]int{0})
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		h.addWithin(ctx, "-", nil).wantError(skiff.ErrNotApplied, skiff.ErrNoLeader, context.DeadlineExceeded)

		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		impatient, patient := h.addWithin(ctx, "-", nil), h.add("a", nil)
		impatient.wantError(skiff.ErrNotApplied, context.DeadlineExceeded)

		h.Heal()
		patient.want("a", "")
	})
}

func TestUpdateReturnsItsValueWithErrNotEverywhere(t *testing.T) {
	onHotKey(t, 3, func(t *testing.T, h hotKey) {
		leader := h.WaitLeader()
		h.table = table.New[string, string](h.DB(leader).WithCommit(skiff.CommitAll), "t/")
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()

		a := h.addWithin(ctx, "a", func(int) error { h.SlowDisk((leader+1)%3, time.Second); return nil })
		<-a.done
		wantError(t, a.err, skiff.ErrNotEverywhere)
		equal(t, "result", a.value, "a")
	})
}

func TestGroupsAreBounded(t *testing.T) {
	for name, test := range map[string]struct {
		calls, first int
		hook         func(int) error
	}{
		"in time": {calls: 5, first: 3, hook: sleep(90 * time.Millisecond)},
		"in size": {calls: 1030, first: 1024},
	} {
		t.Run(name, func(t *testing.T) {
			onHotKey(t, 1, func(t *testing.T, h hotKey) {
				w := watch(t, h.table)
				w.want("progress")

				var callers []*caller
				for range test.calls {
					callers = append(callers, h.add("a", test.hook))
				}

				for i, c := range callers {
					c.want(strings.Repeat("a", i+1), strings.Repeat("a", i))
				}
				w.want("put k="+strings.Repeat("a", test.first), "put k="+strings.Repeat("a", test.calls))
			})
		})
	}
}

// Callers of two tables conflict, time out, fail, panic and stall at random. The row lists the calls
// that were applied: each acknowledged one, no failed one, and none twice.
func TestUpdateUnderRandomCallers(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		const goroutines, calls = 12, 25
		tables := []*table.Table[int, []int]{
			table.New[int, []int](c.Client(), "t/"),
			table.New[int, []int](c.DB(0), "t/"),
		}

		var results [goroutines * calls][]int
		var errs [goroutines * calls]error
		var callers sync.WaitGroup
		for g := range goroutines {
			callers.Go(func() {
				rnd := rand.New(rand.NewPCG(c.Seed(), uint64(g)))
				for id := g * calls; id < (g+1)*calls; id++ {
					results[id], errs[id] = appendAtRandom(t.Context(), tables[g%4/3], id, rnd)
					time.Sleep(time.Duration(rnd.IntN(10)) * delay)
				}
			})
		}
		callers.Wait()

		time.Sleep(time.Second) // for commits in flight
		final, err := tables[0].Get(t.Context(), 0)
		require.NoError(t, err)
		equal(t, "distinct calls", len(slices.Compact(slices.Sorted(slices.Values(final)))), len(final))

		for id, err := range errs {
			switch at := slices.Index(final, id); {
			case err == nil && (at < 0 || !slices.Equal(results[id], final[:at+1])):
				t.Errorf("call %d returned %v, and the row is %v", id, results[id], final)
			case err != nil && at >= 0 && !errors.Is(err, skiff.ErrUnknownOutcome):
				t.Errorf("call %d was applied: %v", id, err)
			}
		}
		equal(t, "queues that are left", tables[0].Queues()+tables[1].Queues(), 0)
	})
}

func appendAtRandom(ctx context.Context, tb *table.Table[int, []int], id int, rnd *rand.Rand) (_ []int, err error) {
	ctx, cancel := context.WithTimeout(ctx,
		[]time.Duration{time.Minute, time.Duration(rnd.IntN(30)) * delay / 2}[rnd.IntN(2)])
	defer cancel()

	defer func() {
		if recover() != nil {
			err = errDeclined
		}
	}()

	return tb.Update(ctx, 0, func(ids []int, _ bool) ([]int, error) {
		switch rnd.IntN(40) {
		case 0, 1, 2:
			return append(ids, id), errDeclined
		case 3:
			panic("boom")
		case 4, 5, 6:
			time.Sleep(time.Duration(8+rnd.IntN(4)) * 10 * time.Millisecond)
		}
		return append(ids, id), nil
	})
}

func remove(int) error { return table.Remove }
func keep(int) error   { return table.Keep }

func TestRemoveAndKeepInAGroup(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		a, kept, removed, keptAbsent, b :=
			h.add("a", nil), h.add("x", keep), h.add("y", remove), h.add("z", keep), h.add("b", nil)
		a.want("a", "")
		kept.want("a", "a")
		removed.want("", "a")
		keptAbsent.want("", "")
		b.want("b", "")
		wantValue(t, h.table, "k", "b")

		c, last := h.add("c", nil), h.add("", remove)
		c.want("bc", "b")
		last.want("", "bc")
		wantError(t, errorOf(h.table.Get(t.Context(), "k")), skiff.ErrNotFound)
		h.add("", remove).want("", "")
	})
}

func TestRemoveAndKeepOfASlowFunction(t *testing.T) {
	onHotKey(t, 1, func(t *testing.T, h hotKey) {
		slowly := func(result error) func(int) error {
			return func(int) error { time.Sleep(time.Second); return result }
		}

		h.add("a", nil).want("a", "")
		h.add("x", slowly(table.Keep)).want("a", "a")
		h.add("y", slowly(table.Remove)).want("", "a")
		wantError(t, errorOf(h.table.Get(t.Context(), "k")), skiff.ErrNotFound)
	})
}

// Remove is decided on the value that the function saw, so it cannot delete a newer one.
func TestRemoveRetriesAfterAConflict(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, refs := t.Context(), table.New[string, int](db, "refs/")
		require.NoError(t, refs.Put(ctx, "k", 1))

		left, err := refs.Update(ctx, "k", func(n int, _ bool) (int, error) {
			if n == 1 {
				require.NoError(t, refs.Put(ctx, "k", 2))
				return 0, table.Remove
			}
			return n - 1, nil
		})
		require.NoError(t, err)
		equal(t, "left", left, 1)
		wantValue(t, refs, "k", 1)
	})
}

func TestKeepWritesNothing(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, lists := t.Context(), table.New[int, []int](db, "list/")
		require.NoError(t, lists.WithDB(db.WithTTL(time.Second)).Put(ctx, 7, []int{1}))

		got, err := lists.Update(ctx, 7, func(list []int, _ bool) ([]int, error) {
			list[0] = 2
			return list, table.Keep
		})
		require.NoError(t, err)
		equal(t, "result", got, []int{1})

		_, err = lists.Update(ctx, 7, func([]int, bool) ([]int, error) {
			return nil, errors.Join(table.Remove, errDeclined)
		})
		wantError(t, err, errDeclined)
		wantValue(t, lists, 7, []int{1})

		time.Sleep(5 * time.Second)
		wantError(t, errorOf(lists.Get(ctx, 7)), skiff.ErrNotFound) // it has kept its TTL
	})
}

// The docs warn of this.
func TestDeleteInsideUpdateLeavesTheRow(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, refs := t.Context(), table.New[string, int](db, "refs/")
		require.NoError(t, refs.Put(ctx, "k", 1))
		require.NoError(t, errorOf(refs.Update(ctx, "k", func(int, bool) (int, error) {
			return 0, refs.Delete(ctx, "k")
		})))
		wantValue(t, refs, "k", 0)
	})
}
