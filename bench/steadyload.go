package main

import (
	"context"
	"sync"
	"time"
)

const stallProbeInterval = 10 * time.Millisecond

// steadyLoad runs operations at fixed rates in the background.
type steadyLoad struct {
	ctx     context.Context
	cancel  context.CancelFunc
	callers sync.WaitGroup
}

func newSteadyLoad(ctx context.Context) *steadyLoad {
	ctx, cancel := context.WithCancel(ctx)
	return &steadyLoad{ctx: ctx, cancel: cancel}
}

// start makes the workers take turns, so that op is called once per interval. The log is complete,
// and may be read, after stop.
func (s *steadyLoad) start(interval time.Duration, op operation, workers ...*worker) *callLog {
	log := new(callLog)
	for i, w := range workers {
		first := time.Now().Add(time.Duration(i) * interval)
		s.callers.Go(func() {
			s.pace(first, time.Duration(len(workers))*interval, func() {
				begun := time.Now()
				err := op(w)
				log.add(timedCall{returned: time.Now(), took: time.Since(begun), err: err})
			})
		})
	}
	return log
}

// pace calls do at due, and then once per interval. It makes up for at most a second of delay, so
// that a stall lowers the achieved rate instead of causing a long burst.
func (s *steadyLoad) pace(due time.Time, interval time.Duration, do func()) {
	for sleep(s.ctx, time.Until(due)) == nil {
		do()
		due = due.Add(interval)
		if earliest := time.Now().Add(-time.Second); due.Before(earliest) {
			due = earliest
		}
	}
}

// stop waits for the calls in flight, since one of them may be the longest.
func (s *steadyLoad) stop() {
	s.cancel()
	s.callers.Wait()
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}

type timedCall struct {
	returned time.Time
	took     time.Duration
	err      error
}

// callLog keeps each call, because the end of the last transfer is known only afterwards.
type callLog struct {
	mu    sync.Mutex // guards calls while the load runs
	calls []timedCall
}

func (l *callLog) add(c timedCall) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls = append(l.calls, c)
}

// longest returns the duration of the longest call that overlaps a period, even if it failed.
func (l *callLog) longest(from, to time.Time) (longest time.Duration) {
	for _, c := range l.calls {
		begun := c.returned.Add(-c.took)
		if begun.Before(to) && c.returned.After(from) {
			longest = max(longest, c.took)
		}
	}
	return longest
}

// rate returns the successful calls per second in a period.
func (l *callLog) rate(from, to time.Time) float64 {
	succeeded := 0
	for _, c := range l.calls {
		if c.err == nil && c.returned.After(from) && !c.returned.After(to) {
			succeeded++
		}
	}
	return float64(succeeded) / to.Sub(from).Seconds()
}

func (l *callLog) failures() (all []error) {
	for _, c := range l.calls {
		if c.err != nil {
			all = append(all, c.err)
		}
	}
	return all
}
