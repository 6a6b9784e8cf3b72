package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestEachJobIsDoneOnce(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	const jobs, workers = 20, 2
	var out strings.Builder
	onNodes(t, func(dbs []*skiff.DB) error { return run(t.Context(), &out, dbs, jobs, workers, 0) })

	perWorker := 0
	for line := range strings.Lines(out.String()) {
		var worker, n int
		if _, err := fmt.Sscanf(line, "worker-%d has done %d", &worker, &n); err == nil {
			perWorker += n
		}
	}
	if perWorker != jobs {
		t.Errorf("the workers have done %d jobs, want %d", perWorker, jobs)
	}

	for _, want := range []string{
		fmt.Sprintf("0 to do, 1 taken, %d done\n", jobs-1), // with the dead worker
		fmt.Sprintf("0 to do, 0 taken, %d done\n", jobs),   // after requeue
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in the output", want)
		}
	}
	if t.Failed() {
		t.Log(out.String())
	}
}

// TestWorkerConcurrency follows two jobs: to which workers they are assigned, and which worker can
// finish them.
func TestWorkerConcurrency(t *testing.T) {
	t.Parallel()
	onNodes(t, func(dbs []*skiff.DB) error {
		ctx := t.Context()
		var q [3]queue // through each of the three nodes
		for i, db := range dbs {
			q[i] = newQueue(db)
		}

		take := func(q queue, worker, want string) job {
			t.Helper()
			j, err := q.take(ctx, worker)
			if got := j.Payload; got != want || (err != nil) != (want == "") {
				t.Errorf("%s takes %q (%v), want %q", worker, got, err, want)
			}
			return j
		}
		finish := func(q queue, worker string, j job, want error) {
			t.Helper()
			if err := q.finish(ctx, worker, j, ""); !errors.Is(err, want) {
				t.Errorf("%s finishes %q: %v, want %v", worker, j.Payload, err, want)
			}
		}

		for i, payload := range []string{"first", "second"} {
			if err := q[i].add(ctx, payload); err != nil {
				return err
			}
		}

		first := take(q[0], "slow", "first")
		take(q[1], "slow", "first") // after a restart
		second := take(q[2], "quick", "second")
		take(q[0], "late", "")
		finish(q[1], "quick", first, errNotAssigned)
		finish(q[1], "quick", second, nil)
		finish(q[1], "quick", second, errNotAssigned)

		if err := q[0].alive.Put(ctx, "slow", true); err != nil {
			return err
		}
		if dead, err := q[2].requeue(ctx); err != nil || len(dead) > 0 {
			t.Errorf("requeued the jobs of live workers %q (%v)", dead, err)
		}

		if err := q[0].alive.Delete(ctx, "slow"); err != nil {
			return err
		}
		if _, err := q[2].requeue(ctx); err != nil {
			return err
		}
		finish(q[0], "slow", first, errNotAssigned)
		finish(q[1], "quick", take(q[1], "quick", "first"), nil)
		take(q[2], "late", "")
		return nil
	})
}

// Each job is added once, although many writes have unknown outcomes.
func TestEachJobIsAddedOnce(t *testing.T) {
	t.Parallel()
	onNodes(t, func(dbs []*skiff.DB) error {
		q := newQueue(dbs[0])
		jobs, unknown := 0, 0
		var limit time.Duration

		add := func(ctx context.Context) error {
			short, cancel := context.WithTimeout(ctx, rand.N(limit))
			defer cancel()
			_, err := q.db.Append(short, []byte(todoPrefix), fmt.Appendf(nil, `"%d"`, jobs))
			if errors.Is(err, skiff.ErrUnknownOutcome) {
				unknown++
			}
			return err
		}

		for ; unknown < 5; jobs++ {
			limit = time.Millisecond
			err := q.settle(t.Context(), add)
			for errors.Is(err, skiff.ErrNotApplied) {
				limit += time.Millisecond / 10 // the timeout grows, so the loop terminates
				err = q.settle(t.Context(), add)
			}
			if err != nil {
				return err
			}
		}

		for i := range jobs {
			j, err := q.take(t.Context(), fmt.Sprint("worker ", i))
			if err != nil || j.Payload != fmt.Sprint(i) {
				t.Fatalf("job %d is %q (%v), want %d", i, j.Payload, err, i)
			}
		}
		if j, err := q.take(t.Context(), "late"); !errors.Is(err, errEmpty) {
			t.Errorf("got job %q, %v, want an empty queue", j.Payload, err)
		}
		return nil
	})
}

func onNodes(t *testing.T, do func(dbs []*skiff.DB) error) {
	t.Helper()
	if err := onThreeNodes(t.Context(), do); err != nil {
		t.Fatal(err)
	}
}

func TestMain(m *testing.M) {
	// goleveldb's buffer pool outlives Close by a second.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"))
}
