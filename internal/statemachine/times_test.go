package statemachine

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// stamped returns an entry with a time stamp.
func stamped(e Entry, time int64) Entry {
	e.Stamp = command.EncodeStamp(command.Stamp{Time: time, Caller: "client:"})
	return e
}

func TestTimeNeverDecreases(t *testing.T) {
	m := freshMachine(t)
	for _, test := range []struct {
		name string
		log  Entry
		want int64
	}{
		{"an entry without a stamp", registerEntry(1), 0},
		{"a first stamp", stamped(registerEntry(2), 10), 10},
		{"an earlier one", stamped(registerEntry(3), 5), 10},
		{"one below zero", stamped(registerEntry(4), math.MinInt64), 10},
		{"none again", registerEntry(5), 10},
		{"a membership", membershipEntry(6, "a*"), 10},
		{"a later one", stamped(registerEntry(7), 11), 11},
		{"the latest of all", stamped(registerEntry(8), math.MaxInt64), math.MaxInt64},
	} {
		m.results(t, test.log)
		if got := m.Time(); got != test.want {
			t.Errorf("%s: the state's time is %d, want %d", test.name, got, test.want)
		}
		m = newMachine(t, m.Store()) // after a restart
	}
}

// The time table stays small, and approximates the time of every version, more precisely for recent
// versions.
func TestTimesOfVersions(t *testing.T) {
	const begin = 1_700_000_000 * microsPerSecond
	r := rand.New(rand.NewPCG(1, 1))
	m := freshMachine(t)

	times := []int64{0} // by version
	now := int64(begin)
	var log []Entry
	for index := uint64(1); index <= 50_000; index++ {
		switch r.IntN(5000) {
		case 0:
			now += r.Int64N(100 * 24 * 3600 * microsPerSecond) // no writes for a long time
		default:
			now += r.Int64N(3 * microsPerSecond)
		}
		times = append(times, now)
		log = append(log, stamped(resolveEntry(index, 1, 1), now)) // an entry without effect
	}

	for len(log) > 0 {
		n := min(1+r.IntN(1000), len(log))
		m.results(t, log[:n]...)
		log = log[n:]
	}

	rows := m.times.rows
	if len(rows) > 1024 { // 32 levels of rowsPerLevel rows
		t.Errorf("%d rows, want at most 1024", len(rows))
	}

	m = newMachine(t, m.Store()) // after a restart
	if !maps.Equal(m.times.rows, rows) {
		t.Errorf("after a restart there are %d rows, want the same %d as before, with the same content",
			len(m.times.rows), len(rows))
	}

	check := func(asked string, got, want int64) {
		t.Helper()
		if got > want || want-got > microsPerSecond+(now-want)/30 {
			t.Fatalf("%s: the table says %d, want %d, which was %d µs ago", asked, got, want, now-want)
		}
	}
	for range 2000 {
		version := uint64(1 + r.IntN(len(times)-1))
		if r.IntN(2) == 0 { // a recent version
			version = uint64(len(times)-1) - version%200
		}
		check(fmt.Sprintf("version %d", version), m.TimeOf(version), times[version])
	}
}
