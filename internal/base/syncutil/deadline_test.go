package syncutil

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := NewDeadlines(time.Minute)
		begun := time.Now()
		for time.Since(begun) < 3*d.timeout {
			ctx := d.Context()
			deadline, ok := ctx.Deadline()
			if left := time.Until(deadline); !ok || left < d.timeout || left > d.timeout+d.timeout/shareFraction {
				t.Fatalf("a call has %v, want %v or a little more", left, d.timeout)
			}
			if ctx.Err() != nil {
				t.Fatal(ctx.Err())
			}
			time.Sleep(d.timeout / 100)
		}
		ctx := d.Context()
		<-ctx.Done() // expires without a cancel call
	})
}

// A call does not allocate a new context.
func TestDeadlinesAllocateNothing(t *testing.T) {
	d := NewDeadlines(time.Hour)
	if n := testing.AllocsPerRun(100, func() { d.Context() }); n != 0 {
		t.Errorf("%v allocations, want none", n)
	}
}
