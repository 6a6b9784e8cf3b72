// Package load generates the load of tests: open, as real services have it, or closed.
package load

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Op is one request. It must be safe for concurrent use.
type Op func(context.Context) error

// Call is a finished request.
type Call struct {
	Began time.Time
	Took  time.Duration
	Err   error
}

// Calls are the requests of one run.
type Calls []Call

// Open starts requests as a Poisson process with a rate per second, whether or not earlier ones have
// finished. It stops after d, and waits for all of them. Each has the given timeout.
func Open(rate float64, d, timeout time.Duration, op Op) Calls {
	r := recorder{timeout: timeout, op: op}
	arrivals := rand.New(rand.NewPCG(uint64(rate), uint64(d)))
	for end := time.Now().Add(d); time.Now().Before(end); {
		r.running.Go(r.call)
		time.Sleep(time.Duration(arrivals.ExpFloat64() / rate * float64(time.Second)))
	}
	r.running.Wait()
	return r.calls
}

// Closed runs callers that each wait for a result before their next request. They stop after d, but
// make at least one request.
func Closed(callers int, d, timeout time.Duration, op Op) Calls {
	r := recorder{timeout: timeout, op: op}
	end := time.Now().Add(d)
	for range callers {
		r.running.Go(func() {
			for r.call(); time.Now().Before(end); r.call() {
				time.Sleep(time.Microsecond) // lets a fake clock advance, even if op fails at once
			}
		})
	}
	r.running.Wait()
	return r.calls
}

type recorder struct {
	timeout time.Duration
	op      Op
	running sync.WaitGroup

	mu    sync.Mutex
	calls Calls
}

func (r *recorder) call() {
	ctx, cancel := context.WithTimeout(context.Background(), r.timeout)
	defer cancel()
	c := Call{Began: time.Now()}
	c.Err = r.op(ctx)
	c.Took = time.Since(c.Began)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.calls = append(r.calls, c)
}

// Where returns the calls for which keep is true.
func (cs Calls) Where(keep func(Call) bool) Calls {
	return slices.DeleteFunc(slices.Clone(cs), func(c Call) bool { return !keep(c) })
}

// Since returns the calls that began at t or later.
func (cs Calls) Since(t time.Time) Calls {
	return cs.Where(func(c Call) bool { return !c.Began.Before(t) })
}

// Failed returns the calls that returned an error.
func (cs Calls) Failed() Calls { return cs.Where(func(c Call) bool { return c.Err != nil }) }

// Succeeded returns the other calls.
func (cs Calls) Succeeded() Calls { return cs.Where(func(c Call) bool { return c.Err == nil }) }

// Quantile returns a quantile of the durations, for 0 <= q <= 1. It is 0 without calls.
func (cs Calls) Quantile(q float64) time.Duration {
	if len(cs) == 0 {
		return 0
	}
	sorted := slices.SortedFunc(slices.Values(cs), func(a, b Call) int { return cmp.Compare(a.Took, b.Took) })
	return sorted[int(q*float64(len(cs)-1))].Took
}

// String summarizes the calls.
func (cs Calls) String() string {
	const unit = 100 * time.Microsecond
	s := fmt.Sprintf("%d calls, median %v, p99 %v, longest %v",
		len(cs), cs.Quantile(0.5).Round(unit), cs.Quantile(0.99).Round(unit), cs.Quantile(1).Round(unit))
	if failed := cs.Failed(); len(failed) > 0 {
		s += fmt.Sprintf("; %d failed, the first with: %v", len(failed), failed[0].Err)
	}
	return s
}
