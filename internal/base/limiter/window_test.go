package limiter

import (
	"math"
	"testing"
	"time"
)

const (
	ms  = time.Millisecond
	kib = 1 << 10
	mib = 1 << 20
)

func TestWindowNeedsLimit(t *testing.T) {
	w := window{roundTrip: 10 * ms} // the target is 130 ms
	for _, c := range []struct {
		bytes    int
		took     time.Duration
		ok, want bool
	}{
		{1, 530 * ms, true, false},
		{1, 531 * ms, true, true},
		{minWindow, 130 * ms, false, false},
		{minWindow, 131 * ms, false, true},
		{minWindow - 1, 131 * ms, false, false},
		{minWindow - 1, 531 * ms, false, true},
	} {
		if got := w.needsLimit(Ticket{bytes: c.bytes}, c.took, 0, c.ok); got != c.want {
			t.Errorf("needsLimit(%d bytes, %v, %v) = %v, want %v", c.bytes, c.took, c.ok, got, c.want)
		}
	}
}

// A busy host program makes light writes late without a queue. Heavy writes may be the cause themselves.
func TestWindowDiscountsWaitForCPU(t *testing.T) {
	const grace = 2 * time.Second
	w := window{roundTrip: 10 * ms}
	for _, c := range []struct {
		name  string
		ahead int
		took  time.Duration
		want  bool
	}{
		{"light, within the grace", 100 * kib, grace, false},
		{"light, beyond the grace", 100 * kib, grace + time.Second, true},
		{"heavy", mib, time.Second, true},
	} {
		if got := w.needsLimit(Ticket{bytes: kib, ahead: c.ahead}, c.took, grace, true); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestWindowRoom(t *testing.T) {
	for _, c := range []struct {
		name string
		w    window
		want int
	}{
		{"unlimited", window{inFlight: mib}, math.MaxInt},
		{"below the limit", window{limit: mib, inFlight: mib - 1}, mib / 4},
		{"full", window{limit: mib, inFlight: mib}, 0},
		{"measuring, and idle", window{limit: mib, measuring: true}, 1},
		{"measuring, and busy", window{limit: mib, measuring: true, inFlight: 1}, 0},
	} {
		if got := c.w.room(); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}

// In each case, a quarter of a full window finishes. The target is 400 ms.
func TestWindowAdapts(t *testing.T) {
	const limit = 400 * kib
	const batch = limit / 4
	for _, c := range []struct {
		name          string
		took          time.Duration
		failed        bool
		wantLimit     int
		wantMeasuring bool
	}{
		{name: "twice the target", took: 800 * ms, wantLimit: limit / 2},
		{name: "failed after twice the target", took: 800 * ms, failed: true, wantLimit: limit / 2},
		{name: "failed early", took: ms, failed: true, wantLimit: limit},
		{name: "at the target, it grows by a half", took: 400 * ms, wantLimit: limit * 3 / 2},
		{name: "far below the target, it grows by twice the batch", took: 100 * ms, wantLimit: limit + 2*batch},
		{name: "too late for a queue", took: time.Minute, wantLimit: minWindow, wantMeasuring: true},
	} {
		w := window{limit: limit, inFlight: limit, roundTrip: 100 * ms}
		w.done(Ticket{bytes: batch, ahead: limit - batch}, c.took, !c.failed)
		if w.limit != c.wantLimit || w.measuring != c.wantMeasuring {
			t.Errorf("%s: got %+v, want the limit %d, measuring %v", c.name, w, c.wantLimit, c.wantMeasuring)
		}
	}
}

func TestWindowMeasuresTheRoundTrip(t *testing.T) {
	for _, c := range []struct {
		name       string
		took, want time.Duration
		alone      bool
	}{
		{"slower, beside others", 50 * ms, 10 * ms, false},
		{"slower, and alone", 50 * ms, 50 * ms, true},
		{"faster", 5 * ms, 5 * ms, false},
	} {
		w := window{roundTrip: 10 * ms}
		w.measure(c.took, c.alone)
		if w.roundTrip != c.want {
			t.Errorf("%s: got %v, want %v", c.name, w.roundTrip, c.want)
		}
	}
}

func TestScaleDoesNotOverflow(t *testing.T) {
	if got := scale(math.MaxInt32, time.Hour, 1); got != 1<<30 {
		t.Errorf("got %d, want 1<<30", got)
	}
}
