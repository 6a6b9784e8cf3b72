package syncutil

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

var (
	errBadDisk    = errors.New("bad disk")
	errCallerLeft = errors.New("the caller has left")
	errStopped    = errors.New("the owner has stopped")
)

// Each caller gets the result of a run that started after its call. A read index that was requested
// earlier could be stale.
func TestSharedRunBeginsAfterItsCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg Group
		owner, end := context.WithCancelCause(t.Context())
		runs := 0
		answers := make(chan error)
		s := NewCoalescer(owner, &wg, context.Cause, func(ctx context.Context) (int, error) {
			runs++
			n := runs
			select {
			case err := <-answers:
				return n, err
			case <-ctx.Done():
				return 0, context.Cause(ctx)
			}
		})

		type result struct {
			run int
			err error
		}
		call := func(ctx context.Context) chan result {
			done := make(chan result, 1)
			go func() {
				run, err := s.Do(ctx)
				done <- result{run, err}
			}()
			synctest.Wait()
			return done
		}
		answer := func(err error) { answers <- err; synctest.Wait() }

		gets := func(name string, done chan result, run int, err error) {
			t.Helper()
			select {
			case r := <-done:
				if r.run != run || !errors.Is(r.err, err) || (err == nil) != (r.err == nil) {
					t.Errorf("%s: got %+v; want run %d, %v", name, r, run, err)
				}
			default:
				t.Errorf("%s: no result", name)
			}
		}

		first := call(t.Context())
		leaving, leave := context.WithCancelCause(t.Context())
		second, third, gone := call(t.Context()), call(t.Context()), call(leaving)
		leave(errCallerLeft)
		synctest.Wait()
		gets("one who leaves", gone, 0, errCallerLeft)
		if runs != 1 {
			t.Errorf("%d runs at a time, want 1", runs)
		}

		answer(nil)
		gets("the first", first, 1, nil)
		if len(second) > 0 {
			t.Error("one who came during the first run got its result")
		}

		fourth := call(t.Context())
		answer(errBadDisk)
		gets("the second", second, 2, errBadDisk)
		gets("the third, which shares its run", third, 2, errBadDisk)
		answer(nil)
		gets("the fourth", fourth, 3, nil)
		synctest.Wait()
		wg.Wait() // no goroutine runs while there are no callers

		fifth := call(t.Context())
		end(errStopped)
		synctest.Wait()
		gets("the fifth, when the owner ends", fifth, 0, errStopped)
		wg.Wait()
	})
}

// Only long runs overlap, and a caller still gets a run that started after its call.
func TestOverlappingRuns(t *testing.T) {
	for length, overlap := range map[time.Duration]bool{longRun / 2: false, 20 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			var wg Group
			defer wg.Wait()
			s := NewCoalescer(t.Context(), &wg, context.Cause, func(context.Context) (time.Time, error) {
				defer time.Sleep(length)
				return time.Now(), nil
			}).Overlapping()

			waits := make([]time.Duration, 1000)
			var callers Group
			for i := range waits {
				callers.Go(func() {
					called := time.Now()
					started, _ := s.Do(t.Context())
					waits[i] = started.Sub(called)
				})
				time.Sleep(length / 21)
			}
			callers.Wait()

			if shortest := slices.Min(waits); shortest < 0 {
				t.Errorf("runs of %v: a caller joined a run %v after its start", length, -shortest)
			}
			if longest := slices.Max(waits[500:]); (longest <= length/runsPerRun) != overlap {
				t.Errorf("runs of %v: callers wait up to %v; want an overlap: %v", length, longest, overlap)
			}
		})
	}
}

// The figures are those in the comment of nextFastest.
func TestFastestRisesInSteps(t *testing.T) {
	const slow = 100 * time.Millisecond
	for _, test := range []struct {
		from, to time.Duration
		runs     int
	}{{0, longRun, 8}, {100 * time.Microsecond, longRun, 6}, {longRun, slow, 4}} {
		runs := 0
		for estimate := test.from; estimate < test.to; runs++ {
			estimate = nextFastest(estimate, slow)
		}
		if runs != test.runs {
			t.Errorf("from %v to %v: got %d slow runs, want %d", test.from, test.to, runs, test.runs)
		}
	}
}
