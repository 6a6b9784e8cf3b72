package main

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

func TestRepeatFor(t *testing.T) {
	for _, c := range []struct {
		name    string
		latency time.Duration
		ops     int
		elapsed time.Duration
	}{
		{"calls fit into the slice", 10 * ms, 20, 100 * ms},
		{"the last call counts with its time", 30 * ms, 8, 120 * ms},
		{"a call is longer than the slice", 500 * ms, 2, 500 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			workers := []*worker{{}, {}}
			op := func(*worker) error { time.Sleep(c.latency); return nil }
			repeatFor(100*ms, op, workers) // must not affect the next run
			b := repeatFor(100*ms, op, workers)
			if b.ops != c.ops || b.elapsed != c.elapsed || workers[0].took[0] != c.latency {
				t.Errorf("%s: got %d operations in %v, and the first latency %v; want %d in %v, and %v",
					c.name, b.ops, b.elapsed, workers[0].took[0], c.ops, c.elapsed, c.latency)
			}
		})
	}
}

func TestRepeatForCountsErrorsApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		broken := errors.New("broken")
		b := repeatFor(100*ms, func(w *worker) error {
			time.Sleep(10 * ms)
			return []error{nil, broken}[w.id]
		}, []*worker{{id: 0}, {id: 1}})

		// Each worker makes 10 calls in 100 ms, and those of the second worker fail.
		if b.rate() != 100 || b.errors != 10 || b.lastError != broken {
			t.Errorf("got the rate %v and %d errors, the last one %v; want 100, 10 and %v",
				b.rate(), b.errors, b.lastError, broken)
		}
	})
}

func TestIdleThreshold(t *testing.T) {
	for _, c := range []struct {
		name                 string
		from, until, blocked time.Duration // the process uses CPU in from..until, and waits for the disk until blocked
		least                time.Duration
		busy, waited         time.Duration
	}{
		{name: "only heartbeats", waited: 20 * ms},
		{name: "a compaction", until: 100 * ms, busy: 100 * ms, waited: 120 * ms},
		{name: "a compaction and its sync", until: 40 * ms, blocked: 90 * ms, busy: 80 * ms, waited: 100 * ms},
		{name: "a flush by a timer", from: 80 * ms, until: 140 * ms, least: 100 * ms, busy: 60 * ms, waited: 160 * ms},
		{name: "never quiet", until: time.Hour, busy: time.Second, waited: time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			cpu := func() time.Duration {
				now := time.Since(begun)
				return now/10 + max(0, min(now, c.until)-c.from)
			}
			q := idleThreshold{window: 20 * ms, share: 0.25, limit: time.Second}
			busy := q.await(c.least, cpu, func() bool { return time.Since(begun) < c.blocked })
			if waited := time.Since(begun); busy != c.busy || waited != c.waited {
				t.Errorf("%s: busy for %v of %v, want %v of %v", c.name, busy, waited, c.busy, c.waited)
			}
		})
	}
}

// fakeMember refuses puts unless it is the leader, like raft by hand.
type fakeMember struct {
	client
	id     int
	leader *int
}

func (m fakeMember) leads() bool { return *m.leader == m.id }

func (m fakeMember) put(_, _ []byte) error {
	time.Sleep(ms)
	if !m.leads() {
		return errUnsupported
	}
	return nil
}

// Systems stay open for many minutes, so the leader can change within a case.
func TestRunnerFollowsTheLeader(t *testing.T) {
	leader, c := 0, &cluster{}
	for id := range 3 {
		c.members = append(c.members, fakeMember{id: id, leader: &leader})
	}
	r := &runner{cluster: c, keys: scanned}
	if err := r.begin(benchCase{"put, follower", 1}, ms); err != errUnsupported {
		t.Errorf("puts at a follower: %v, want errUnsupported", err)
	}
	err := errors.Join(r.begin(benchCase{"put, leader", 1}, ms), r.slice())
	leader = 2
	err = errors.Join(err, r.slice())
	m, endErr := r.end()

	if err != nil || endErr != nil {
		t.Errorf("the slices returned %v and end returned %v, want no errors", err, endErr)
	}
	if len(m.Rates) != 2 {
		t.Errorf("got the rates %v, want 2, one per slice", m.Rates)
	}
	if m.Errors != 0 {
		t.Errorf("got %d failed operations, want 0", m.Errors)
	}
	if m.LeaderChanges != 1 {
		t.Errorf("got %d leader changes, want 1", m.LeaderChanges)
	}
}

// countingMember counts its stale gets, which only the warm-up of a linearizable case uses.
type countingMember struct {
	fakeMember
	staleGets atomic.Int64
}

func (m *countingMember) get(_ []byte, f freshness) error {
	if f == stale {
		m.staleGets.Add(1)
	}
	return nil
}

func TestRunnerWarmsEachMemberOnce(t *testing.T) {
	const keys = 1000
	leader, c := 0, &cluster{}
	var members [3]countingMember
	for id := range members {
		members[id].fakeMember = fakeMember{id: id, leader: &leader}
		c.members = append(c.members, &members[id])
	}
	r := &runner{cluster: c, keys: keys}
	for _, step := range []struct {
		workload string
		leader   int
		want     [3]int64
	}{
		{"put, leader", 0, [3]int64{}},
		{"get, leader", 0, [3]int64{keys, 0, 0}},
		{"get, leader", 0, [3]int64{keys, 0, 0}},
		{"get, follower", 0, [3]int64{keys, 0, keys}},
		{"get, leader", 1, [3]int64{keys, keys, keys}},
	} {
		leader = step.leader
		if err := r.begin(benchCase{step.workload, 1}, ms); err != nil {
			t.Fatal(err)
		}
		r.release()
		for id, want := range step.want {
			if got := members[id].staleGets.Load(); got != want {
				t.Errorf("%s with leader %d: member %d read %d keys, want %d", step.workload, leader, id, got, want)
			}
		}
	}
}
