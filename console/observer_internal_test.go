package console

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
)

// Several polls reveal what a single poll cannot: which member is slow, and which cannot keep up.
func TestObservesMembers(t *testing.T) {
	for _, test := range []struct {
		name     string
		change   func(m *member, second int)
		slow     bool
		late     bool
		received float64
	}{
		{
			name:     "well",
			change:   func(*member, int) {},
			received: 1,
		},
		{
			name:     "answers late",
			change:   func(m *member, _ int) { m.Latency = 180 * time.Millisecond },
			slow:     true,
			received: 1,
		},
		{
			name: "is the only one in a distant region",
			change: func(m *member, _ int) {
				m.Region, m.Latency = "far", 180*time.Millisecond
			},
			received: 1,
		},
		{
			name: "answered late once",
			change: func(m *member, second int) {
				if second == 29 {
					m.Latency = time.Second
				}
			},
			received: 1,
		},
		{
			name:     "falls behind",
			change:   func(m *member, second int) { m.Lag = int64(2000 + 100*second) },
			late:     true,
			received: 1,
		},
		{
			name:     "catches up",
			change:   func(m *member, second int) { m.Lag = int64(50000 - 100*second) },
			received: 1,
		},
		{
			name: "gets a snapshot",
			change: func(m *member, _ int) {
				m.Lag = 50000
				m.Stats.SnapshotTransfers = []skiff.SnapshotTransfer{{Receiving: true, Bytes: 40, Total: 100}}
			},
			received: 0.4,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			o := newObserver(nil)
			var last *member
			for second := range 30 {
				s := three()
				s.now = noon.Add(time.Duration(second) * time.Second)
				last = &s.members[2]
				test.change(last, second)
				o.recordPoll(s)
			}

			if last.slow != test.slow || last.failsToKeepUp() != test.late || last.transferProgress != test.received {
				t.Errorf("got slow %v, late %v, received %v; want %v, %v, %v",
					last.slow, last.failsToKeepUp(), last.transferProgress, test.slow, test.late, test.received)
			}
		})
	}
}

// Failed writes count only if they are recent, and more than 5% of a member's writes.
func TestObservesFailedWrites(t *testing.T) {
	for _, test := range []struct {
		name       string
		ok, failed uint64 // per poll
		interval   time.Duration
		want       bool
	}{
		{name: "all fail", failed: 1, interval: time.Second, want: true},
		{name: "one in ten", ok: 9, failed: 1, interval: time.Second, want: true},
		{name: "one in a hundred", ok: 99, failed: 1, interval: time.Second, want: false},
		{name: "while no page was open", failed: 100, interval: time.Hour, want: false},
	} {
		t.Run(test.name, func(t *testing.T) {
			o := newObserver(nil)
			var s *situation
			for poll := range uint64(30) {
				s = three()
				s.now = noon.Add(time.Duration(poll) * test.interval)
				s.members[2].Stats.Writes = skiff.WriteStats{OK: poll * test.ok, Unknown: poll * test.failed}
				o.recordPoll(s)
			}

			if got := s.members[2].writesFail; got != test.want {
				t.Errorf("got writesFail %v, want %v", got, test.want)
			}
		})
	}
}
