package main

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// fakeQueue is a single member. It takes 10 ms to add a job, and 20 ms to run one.
type fakeQueue struct {
	client
	jobs      chan job
	deliver   func(job) job // returns the job that runs instead
	unremoved int
}

func (q fakeQueue) openQueue(context.Context) (jobQueue, error) { return q, nil }

func (q fakeQueue) length(context.Context) (int, error) { return q.unremoved, nil }

func (q fakeQueue) add(_ context.Context, j job) error {
	time.Sleep(10 * ms)
	q.jobs <- j
	return nil
}

func (q fakeQueue) work(ctx context.Context, run func(job)) error {
	for {
		select {
		case j := <-q.jobs:
			time.Sleep(20 * ms)
			run(q.deliver(j))
		case <-ctx.Done():
			return nil
		}
	}
}

func TestSliceLastsUntilEachJobHasRun(t *testing.T) {
	unchanged := func(j job) job { return j }
	repeatFirst := func(j job) job { return job{ID: max(j.ID-1, 1)} }
	for _, c := range []struct {
		name  string
		queue fakeQueue
		want  string // the error
	}{
		{"all jobs run", fakeQueue{deliver: unchanged}, "<nil>"},
		{"one runs twice, and one never", fakeQueue{deliver: repeatFirst}, "1 jobs have not run after 2m0s"},
		{"jobs stay in the queue", fakeQueue{deliver: unchanged, unremoved: 2}, "2 jobs are not removed after 2m0s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.queue.jobs = make(chan job, 10)
			s := newSetup(t.Context(), &cluster{members: []client{c.queue}}, 0 /* leader */, 1 /* callers */)
			defer s.close()
			op, err := enqueueAndWork(s)
			require.NoError(t, err)

			r := &runner{setup: s, op: op, workers: []*worker{{}}}
			b, err := r.repeat(100 * ms)
			if err == nil {
				err = s.verify()
			}

			if fmt.Sprint(err) != c.want {
				t.Errorf("%s: got the error %v, want %s", c.name, err, c.want)
			}
			// The last job runs at 210 ms, and the poll notices that within 1 ms.
			if err == nil && (b.ops != 10 || b.elapsed < 210*ms || b.elapsed > 211*ms) {
				t.Errorf("%s: got %d jobs in %v, want 10 in 210 ms", c.name, b.ops, b.elapsed)
			}
		})
	}
}
