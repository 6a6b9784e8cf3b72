package dnscache

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// resolver responds after a delay, like a resolver whose first name server is down.
type resolver struct {
	takes  time.Duration
	answer string
	err    error
	asked  int
}

func (r *resolver) lookUp(ctx context.Context, _ string) (string, error) {
	r.asked++
	select {
	case <-time.After(r.takes):
		return r.answer, r.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// get looks up a name with the timeout of a typical dial.
func get(t *testing.T, l *Lookups[string]) (answer string, took time.Duration, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	begun := time.Now()
	answer, err = l.Get(ctx, "db-1")
	return answer, time.Since(begun), err
}

// A lookup that outlasts its callers runs only once, and serves the next caller.
func TestLateAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &resolver{takes: 5 * time.Second, answer: "10.0.0.1"}
		l := New(r.lookUp)

		for range 2 {
			if answer, _, err := get(t, l); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("before the answer: %q, %v; want DeadlineExceeded", answer, err)
			}
		}

		// The look-up takes 5s, of which the two callers above have waited 2s each.
		answer, took, err := get(t, l)
		if answer != "10.0.0.1" || err != nil {
			t.Errorf("the third caller got %q, %v; want 10.0.0.1", answer, err)
		}
		if took != time.Second || r.asked != 1 {
			t.Errorf("the third caller returned after %v and %d look-ups, want 1s and 1", took, r.asked)
		}

		r.answer = "10.0.0.2"
		if answer, took, err := get(t, l); answer != "10.0.0.1" || err != nil || took != freshWait {
			t.Errorf("while the name is looked up again: %q, %v after %v; want 10.0.0.1 after %v",
				answer, err, took, freshWait)
		}

		time.Sleep(r.takes)
		if answer, _, err := get(t, l); answer != "10.0.0.2" || err != nil {
			t.Errorf("after the second look-up: %q, %v; want 10.0.0.2", answer, err)
		}
		time.Sleep(r.takes)
	})
}

// The last result stays valid until a name server contradicts it.
func TestFailedLookup(t *testing.T) {
	for name, test := range map[string]struct {
		err   error
		stays bool
	}{
		"no server answers": {&net.DNSError{Err: "i/o timeout", IsTimeout: true}, true},
		"the name is gone":  {&net.DNSError{Err: "no such host", IsNotFound: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &resolver{answer: "10.0.0.1"}
				l := New(r.lookUp)
				if answer, _, err := get(t, l); answer != "10.0.0.1" || err != nil {
					t.Fatalf("the first look-up: %q, %v; want 10.0.0.1", answer, err)
				}
				r.answer, r.err = "", test.err
				for range 2 {
					answer, _, err := get(t, l)
					if test.stays && (answer != "10.0.0.1" || err != nil) || !test.stays && !errors.Is(err, test.err) {
						t.Errorf("after the failure: %q, %v; want the last result to stay: %t, or else %v",
							answer, err, test.stays, test.err)
					}
				}
			})
		})
	}
}

// A lookup times out, and unused results are evicted.
func TestBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &resolver{takes: time.Hour}
		l := New(r.lookUp)
		_, _, _ = get(t, l)
		synctest.Sleep(lookupTimeout)
		if l.names["db-1"].running != nil {
			t.Error("the lookup has not timed out")
		}
		r.takes = 0
		time.Sleep(retention)
		if _, err := l.Get(t.Context(), "db-2"); err != nil || len(l.names) != 1 {
			t.Errorf("%v; %d names are kept, want no error and 1", err, len(l.names))
		}
	})
}
