package limiter

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func push(q *Queue[int], value int) *Request[int] {
	r := &Request[int]{Value: value, QueuedAt: time.Now()}
	q.Push(r)
	return r
}

// queueOfAges returns a queue whose requests have waited for their values, in milliseconds. Its
// callers give up after a second, so Next skips the requests that are older than 350 ms.
func queueOfAges(ages ...int) *Queue[int] {
	q := new(Queue[int])
	for _, age := range ages {
		q.Push(&Request[int]{Value: age, QueuedAt: time.Now().Add(-time.Duration(age) * ms)})
	}
	q.GaveUp(time.Second, 1)
	return q
}

func TestNextSkipsRequestsThatCannotFinish(t *testing.T) {
	const none = -1
	for _, c := range []struct {
		name   string
		ages   []int
		change func(*Queue[int])
		want   int
	}{
		{"the oldest that can finish", []int{900, 351, 350, 10}, func(*Queue[int]) {}, 350},
		{"a patient caller", []int{1501, 10}, func(*Queue[int]) {}, 1501},
		{"the newest, if none can", []int{900, 800}, func(*Queue[int]) {}, 800},
		{"none, while the receiver has work", []int{950}, func(q *Queue[int]) { q.Send(1, 1) }, none},
		{"any, in the sole queue", []int{950}, func(q *Queue[int]) { q.Sole = true; q.Send(1, 1) }, 950},
		{"FIFO if few give up", []int{900, 10}, func(q *Queue[int]) { q.Send(1, 9) }, 900},
		{"FIFO if unlimited", []int{900, 10}, func(q *Queue[int]) { q.Unlimited = true }, 900},
		{"FIFO after two periods", []int{900, 10}, func(q *Queue[int]) { time.Sleep(2 * periodLength); q.Load() }, 900},
	} {
		synctest.Test(t, func(t *testing.T) {
			q := queueOfAges(c.ages...)
			c.change(q)
			got := none
			if r := q.Next(); r != nil {
				got = r.Value
			}
			if got != c.want || (q.Room() == 0) != (got == none) {
				t.Errorf("%s: got %d and room for %d bytes, want %d", c.name, got, q.Room(), c.want)
			}
		})
	}
}

// A caller may wait for a lock between its arrival and Push.
func TestLatePushDoesNotTurnTheClockBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := queueOfAges(900, 300)
		q.Push(&Request[int]{Value: 600, QueuedAt: time.Now().Add(-600 * ms)})
		if got := q.Next().Value; got != 300 {
			t.Errorf("the next request has waited %d ms, want 300", got)
		}
	})
}

// lateBatch sends a batch that succeeds after a second, far above the target.
func lateBatch(q *Queue[int], meanwhile func()) {
	q.Done(q.Send(1, 1), true)                     // shows the round trip
	ticket, behind := q.Send(1, mib), q.Send(1, 1) // a batch that is alone only shows a longer path
	time.Sleep(time.Second)
	q.Load() // starts the next period
	meanwhile()
	q.Done(ticket, true)
	q.Done(behind, false)
}

func TestLimitStarts(t *testing.T) {
	for _, c := range []struct {
		name     string
		q        Queue[int]
		arrivals int
		want     Load
	}{
		{"with a growing backlog", Queue[int]{}, minExcess, Limited},
		{"not with a steady one", Queue[int]{}, minExcess - 1, Normal},
		{"in the sole queue", Queue[int]{Sole: true}, 0, Limited},
		{"not if unlimited", Queue[int]{Unlimited: true}, minExcess, Normal},
	} {
		synctest.Test(t, func(t *testing.T) {
			lateBatch(&c.q, func() {
				for i := range c.arrivals {
					push(&c.q, i)
				}
			})
			if got := c.q.Load(); got != c.want {
				t.Errorf("%s: the load is %d, want %d", c.name, got, c.want)
			}
		})
	}
}

func TestLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &Queue[int]{Sole: true}
		want := func(when string, want Load) {
			t.Helper()
			if got := q.Load(); got != want {
				t.Errorf("%s: the load is %d, want %d", when, got, want)
			}
		}
		lateBatch(q, func() {})
		for range minExcess {
			q.GaveUp(time.Second, 1)
		}
		want("while nothing succeeds", Limited)
		q.Done(q.Send(1, 1), true)
		want("after a success", Overloaded)
		time.Sleep(limitLasts + 1)
		want("after a pause", Normal)
	})
}

// model applies random operations to a queue, and tracks what it must contain.
type model struct {
	q        Queue[int]
	random   *rand.Rand
	queued   []*Request[int] // in order; the values are sizes
	inFlight []Ticket
}

func (m *model) remove(r *Request[int]) {
	m.q.Remove(r)
	m.queued = slices.DeleteFunc(m.queued, func(other *Request[int]) bool { return other == r })
}

func (m *model) send() {
	if m.q.Len() > 0 && m.q.Room() > 0 {
		r := m.q.Next()
		m.remove(r)
		m.inFlight = append(m.inFlight, m.q.Send(1, r.Value))
	}
}

func (m *model) finish() {
	if len(m.inFlight) > 0 {
		i := m.random.IntN(len(m.inFlight))
		m.q.Done(m.inFlight[i], m.random.IntN(5) > 0)
		m.inFlight = slices.Delete(m.inFlight, i, i+1)
	}
}

func (m *model) step() {
	switch n := m.random.IntN(20); {
	case n < 7:
		m.queued = append(m.queued, push(&m.q, m.random.IntN(1<<m.random.IntN(20))))
	case n < 11:
		m.send()
	case n < 14:
		m.finish()
	case n < 17 && len(m.queued) > 0:
		r := m.queued[m.random.IntN(len(m.queued))]
		m.q.GaveUp(time.Since(r.QueuedAt), r.Value)
		m.remove(r)
	case n == 17:
		r := &Request[int]{Value: 1, QueuedAt: time.Now().Add(-time.Second)}
		m.q.Return(r)
		m.queued = slices.Insert(m.queued, 0, r)
	default:
		time.Sleep(time.Duration(m.random.IntN(1<<m.random.IntN(11))) * ms)
	}
}

// check returns the first invariant that the queue violates.
func (m *model) check() error {
	var listed []*Request[int]
	for r := m.q.Oldest(); r != nil; r = r.newer {
		listed = append(listed, r)
	}
	bytes := 0
	for _, t := range m.inFlight {
		bytes += t.bytes
	}
	switch w := m.q.window; {
	case !slices.Equal(listed, m.queued) || m.q.Len() != len(m.queued):
		return fmt.Errorf("the queue lists %d requests and counts %d, want %d in order", len(listed), m.q.Len(), len(m.queued))
	case w.inFlight != bytes || m.q.demand.pending != len(m.queued)+len(m.inFlight):
		return fmt.Errorf("%d bytes in flight and %d pending, want %d and %d",
			w.inFlight, m.q.demand.pending, bytes, len(m.queued)+len(m.inFlight))
	case w.limit != 0 && w.limit < minWindow:
		return fmt.Errorf("the limit is %d, want at least %d", w.limit, minWindow)
	case m.q.Room() == 0 && len(m.inFlight) == 0:
		return fmt.Errorf("no room, and no call of Done will follow: %+v", w)
	case m.q.Room() > 0 && len(m.queued) > 0 && !slices.Contains(m.queued, m.q.Next()):
		return fmt.Errorf("there is room, but Next returns %v, which is not queued", m.q.Next())
	}
	return nil
}

func TestQueueInvariants(t *testing.T) {
	limited := 0
	for seed := range uint64(100) {
		synctest.Test(t, func(t *testing.T) {
			m := &model{random: rand.New(rand.NewPCG(seed, 0))}
			m.q.Sole = seed%2 == 0
			if seed%3 == 0 {
				m.q.SyncTime = func() time.Duration { return 5 * ms }
			}

			for i := 0; i < 500 || len(m.queued)+len(m.inFlight) > 0; i++ {
				if i < 500 {
					m.step()
				} else { // drain
					m.send()
					m.finish()
				}
				if err := m.check(); err != nil {
					t.Fatalf("seed %d, step %d: %v", seed, i, err)
				}
				limited += min(m.q.window.limit, 1)
			}

			time.Sleep(limitLasts + 1)
			if got := m.q.Load(); got != Normal {
				t.Errorf("seed %d: the load of an idle queue is %d, want Normal", seed, got)
			}
		})
	}

	if limited < 10_000 {
		t.Errorf("only %d steps ran under a limit, want at least 10,000", limited)
	}
}

// Under random overload, cancellations and interruptions, each waiter returns and no slot leaks. A
// waiter that never returns deadlocks the bubble.
func TestLimiterInvariants(t *testing.T) {
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			const slots = 8
			random, l := rand.New(rand.NewPCG(seed, 0)), New(slots, time.Hour)
			interrupt := make(chan struct{})
			time.AfterFunc(time.Duration(random.IntN(5000))*ms, func() { close(interrupt) })

			var running atomic.Int32
			var all sync.WaitGroup
			for range 300 {
				o := randomOperation(random, interrupt)
				all.Go(func() {
					if most := o.run(l, &running); most > slots {
						t.Errorf("seed %d: %d operations run, want at most %d", seed, most, slots)
					}
				})
				time.Sleep(time.Duration(random.IntN(4)) * 10 * ms)
			}
			all.Wait()
			<-l.Idle()

			if l.free != slots {
				t.Errorf("seed %d: %d slots are free, want all %d", seed, l.free, slots)
			}
			q := &l.queue
			if q.Len() != 0 {
				t.Errorf("seed %d: %d operations are queued, want 0", seed, q.Len())
			}
			if q.window.inFlight != 0 || q.demand.pending != 0 {
				t.Errorf("seed %d: %d bytes in flight and %d pending, want 0 and 0", seed, q.window.inFlight, q.demand.pending)
			}
		})
	}
}

// operation is a call of a Limiter. Its times are multiples of 10 ms, so that events often coincide.
type operation struct {
	bytes          int
	timeout, takes time.Duration
	interrupt      <-chan struct{}
	urgent, ok     bool
}

func randomOperation(random *rand.Rand, interrupt <-chan struct{}) operation {
	o := operation{
		bytes:   random.IntN(64 * kib),
		timeout: []time.Duration{0, 300 * ms, time.Second, 24 * time.Hour}[random.IntN(4)],
		takes:   time.Duration(random.IntN(1<<random.IntN(9))) * 10 * ms,
		urgent:  random.IntN(20) == 0,
		ok:      random.IntN(10) > 0,
	}
	if random.IntN(4) == 0 {
		o.interrupt = interrupt
	}
	return o
}

// run returns how many operations other than urgent ones ran when this one started.
func (o operation) run(l *Limiter, running *atomic.Int32) int32 {
	if o.urgent {
		defer l.End(l.BeginUrgent(), o.ok)
		time.Sleep(o.takes)
		return 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), o.timeout)
	defer cancel()
	ticket, err := l.Begin(ctx, o.bytes, o.interrupt)
	if err != nil {
		return 0
	}
	defer l.End(ticket, o.ok)
	defer running.Add(-1)
	defer time.Sleep(o.takes)
	return running.Add(1)
}

// Next visits each request once, however often it is called.
func TestNextDoesNotSearchAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := queueOfAges(900, 800, 700, 10)
		first := q.Next()
		q.Oldest().newer.QueuedAt = time.Now() // a new search would stop here
		if got := q.Next(); got != first {
			t.Errorf("got the request %d, want still %d", got.Value, first.Value)
		}
	})
}

// BenchmarkAbandon replaces a request in the middle of the queue. Its time must not depend on the
// length.
func BenchmarkAbandon(b *testing.B) {
	for _, length := range []int{100, 10_000, 1_000_000} {
		b.Run(fmt.Sprint(length), func(b *testing.B) {
			q, requests := new(Queue[int]), make([]*Request[int], length)
			for i := range requests {
				requests[i] = push(q, i)
			}
			for i := 0; b.Loop(); i++ {
				r := requests[length/2+i%(length/2)]
				q.GaveUp(time.Second, 1)
				q.Remove(r)
				r.QueuedAt = time.Now()
				q.Push(r)
				q.Next()
			}
		})
	}
}

func TestBound(t *testing.T) {
	succeed := func(q *Queue[int], requests int) { q.Done(q.Send(requests, 1), true) }
	for _, c := range []struct {
		name     string
		events   func(*Queue[int])
		requests int // if there is a bound
	}{
		{"nobody gives up", func(q *Queue[int]) { succeed(q, 30_000) }, 0},
		{"an outage", func(q *Queue[int]) { q.GaveUp(time.Second, 1) }, 0},
		{"an overload", func(q *Queue[int]) { succeed(q, 30_000); q.GaveUp(time.Second, 1) }, 30_000},
		{"of a slow receiver", func(q *Queue[int]) { succeed(q, 100); q.GaveUp(time.Second, 1) }, MinBound},
		{"background requests", func(q *Queue[int]) { q.Unlimited = true; succeed(q, 100); q.GaveUp(time.Second, 1) }, 0},
		{"after it", func(q *Queue[int]) {
			succeed(q, 100)
			q.GaveUp(time.Second, 1)
			time.Sleep(2 * periodLength)
			succeed(q, 100)
		}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			q := new(Queue[int])
			q.Load() // starts a period
			q.Push(&Request[int]{QueuedAt: time.Now().Add(-time.Second)})
			c.events(q)
			want := Bound{Requests: c.requests, Timeout: 1500 * ms, Expires: time.Now().Add(periodLength)}
			if got := q.Bound(); (got != nil) != (c.requests > 0) || got != nil && *got != want {
				t.Errorf("%s: got %+v, want %d requests", c.name, got, c.requests)
			}
		})
	}
}
