package session

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// steadyWriter is a writer whose leader commits a fixed number of writes per second, in order.
type steadyWriter struct {
	*Writer
	value                        string
	succeeded, refused, timedOut atomic.Int64

	proposals *limiter.Limiter
	commits   sync.WaitGroup
	leader    sync.Mutex
	freeAt    time.Time // when the leader has finished its work
}

func newSteadyWriter(t *testing.T, perSecond time.Duration) *steadyWriter {
	w := &steadyWriter{value: strings.Repeat("v", 100), proposals: limiter.New(1024, time.Minute)}
	w.Writer = New(t.Context(), Config{
		Abandoned:     &Abandoned{},
		LeaderChanged: func() <-chan struct{} { return nil },
		ClusterID:     func() wire.ClusterID { return wire.ClusterID{} },
		Send: func(ctx context.Context, cmd []byte) (command.Result, error) {
			c, err := command.Decode(cmd)
			if err != nil || c.Kind == command.KindRegister {
				return command.Result{Index: 7}, err
			}
			span := command.Span{First: c.Seq, Count: uint64(len(c.Writes))}
			res := command.Result{Index: 9, Outcomes: []command.Outcome{{Span: span, Index: 9}}}
			return res, w.propose(ctx, len(cmd), time.Duration(len(c.Writes))*time.Second/perSecond)
		},
	})
	t.Cleanup(func() { w.Close(context.Canceled); w.commits.Wait() })
	return w
}

// propose imitates the leader, which cannot withdraw an entry once its limiter has admitted it.
func (w *steadyWriter) propose(ctx context.Context, bytes int, work time.Duration) error {
	queuedAt := time.Now()
	ticket, err := w.proposals.Begin(ctx, bytes, nil)
	if err != nil {
		return err
	}
	committed := make(chan struct{})
	w.commits.Go(func() {
		time.Sleep(w.occupy(work) + time.Millisecond)
		w.proposals.End(ticket, true)
		close(committed)
	})
	select {
	case <-committed:
		return nil
	case <-ctx.Done():
		w.proposals.GaveUp(queuedAt, bytes)
		return ctx.Err()
	}
}

// occupy gives the leader work, and returns the time until it is done.
func (w *steadyWriter) occupy(work time.Duration) time.Duration {
	w.leader.Lock()
	defer w.leader.Unlock()
	wait := max(time.Until(w.freeAt), 0) + work
	w.freeAt = time.Now().Add(wait)
	return wait
}

func (w *steadyWriter) put(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := w.Write(ctx, NewWrite(ops(putOp("k", w.value))))
	switch {
	case err == nil:
		w.succeeded.Add(1)
	case errors.Is(err, errs.ErrNotApplied) && errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
		w.refused.Add(1)
	default:
		w.timedOut.Add(1)
	}
	return err
}

// outcomes are the numbers of finished calls.
type outcomes struct{ succeeded, refused, timedOut int64 }

// during returns the outcomes of the calls that finish while f runs.
func (w *steadyWriter) during(f func()) outcomes {
	take := func() outcomes { return outcomes{w.succeeded.Swap(0), w.refused.Swap(0), w.timedOut.Swap(0)} }
	take()
	f()
	return take()
}

// offer starts calls with a timeout of a second, 100 times per second. It returns without waiting.
func (w *steadyWriter) offer(calls *sync.WaitGroup, perSecond int, d time.Duration) {
	for range d / (10 * time.Millisecond) {
		for range perSecond / 100 {
			calls.Go(func() { _ = w.put(time.Second) })
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// The first groups are large, and are abandoned. The leader still works on them while the writer measures
// its round trip. If that counted, the window would hold more than the callers wait for.
func TestOverloadAfterAbandonedGroups(t *testing.T) {
	testmode.OnlyFull(t)
	for capacity, valueBytes := range map[int]int{200: 1000, 1000: 500} {
		synctest.Test(t, func(t *testing.T) {
			w := newSteadyWriter(t, time.Duration(capacity))
			w.value = strings.Repeat("v", valueBytes)
			var calls sync.WaitGroup
			defer calls.Wait()
			w.offer(&calls, 3*capacity, 3*time.Second)
			if got := w.during(func() { w.offer(&calls, 3*capacity, 6*time.Second) }); got.succeeded < int64(6*capacity*8/10) {
				t.Errorf("got %+v in 6 s, at a capacity of %d per second; want at least %d successes",
					got, capacity, int64(6*capacity*8/10))
			}
		})
	}
}

func TestOverloadRefusesExcessCallers(t *testing.T) {
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		const capacity = 5000
		w := newSteadyWriter(t, capacity)
		var calls sync.WaitGroup
		defer calls.Wait()
		w.offer(&calls, 3*capacity, 3*time.Second)
		const seconds = 6
		got := w.during(func() { w.offer(&calls, 3*capacity, seconds*time.Second) })
		if got.succeeded < seconds*capacity*7/10 || got.refused < seconds*capacity/2 {
			t.Errorf("got %+v; want 70%% of the capacity of %d, and a quarter of the excess refused", got, seconds*capacity)
		}
	})
}

func TestFloodBrieflyOutlastsItsCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a admission
		a.init()
		for callers := range limiter.MinBound + 1 {
			if a.flooded() {
				t.Fatalf("%d callers count as a flood", callers)
			}
			a.enter(time.Now(), time.Time{})
		}
		a.callers.Store(0)
		time.Sleep(floodLasts - 1)
		if !a.flooded() {
			t.Error("the flood has ended early")
		}
		time.Sleep(time.Nanosecond)
		if a.flooded() {
			t.Error("the flood does not end")
		}
	})
}

// The callers need half of their timeout. Their refusals must neither sustain the bound, nor let them
// spin, which would stop the bubble's clock.
func TestClosedLoopRecoversFromStall(t *testing.T) {
	testmode.OnlyFull(t)
	for _, backoff := range []time.Duration{0, 500 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			const callers, capacity, timeout = 6000, 3000, 4 * time.Second
			w := newSteadyWriter(t, capacity)

			var loops sync.WaitGroup
			var done atomic.Bool
			for range callers {
				loops.Go(func() {
					for !done.Load() {
						if w.put(timeout) != nil {
							time.Sleep(backoff)
						}
					}
				})
			}
			defer loops.Wait()
			defer done.Store(true)

			callsFail := func() bool {
				got := w.during(func() { time.Sleep(2 * timeout) })
				return got.refused+got.timedOut > 0
			}
			if callsFail() {
				t.Fatal("calls fail before the stall")
			}

			w.occupy(timeout)
			for stalledAt := time.Now(); callsFail(); {
				if time.Since(stalledAt) > 30*timeout {
					t.Fatalf("with a backoff of %v, calls keep failing", backoff)
				}
			}
		})
	}
}

func TestBoundSparesPatientAndLaterCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSteadyWriter(t, 5000)
		var calls sync.WaitGroup
		w.offer(&calls, 15_000, 2*time.Second)
		defer calls.Wait()

		full := func(timeout time.Duration) (admitted bool) {
			w.admission.callers.Add(100_000)
			defer w.admission.callers.Add(-100_000)
			return w.during(func() { _ = w.put(timeout) }).refused == 0
		}

		if full(time.Second) {
			t.Error("a caller with the timeout of the others was admitted")
		}
		if !full(2 * time.Second) {
			t.Error("a more patient caller was refused")
		}

		time.Sleep(time.Hour)
		if !full(time.Second) {
			t.Error("a caller was refused after an idle hour")
		}
	})
}
