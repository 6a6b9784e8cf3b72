package database

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// quickCounters returns counters for which no request is slow.
func quickCounters() *Counters { return newCounters(math.MaxInt64, nil) }

// Each possible result of a write has its own counter.
func TestWriteCountsByResult(t *testing.T) {
	c, begun := quickCounters(), time.Now()
	c.countWrite(begun, nil)
	c.countWrite(begun, errs.WithCause(errs.ErrNotApplied, errs.ErrNoLeader))
	c.countWrite(begun, errs.WithCause(errs.ErrUnknownOutcome, errs.ErrNoLeader))
	c.countWrite(begun, errs.ErrConflict)
	c.countWrite(begun, errs.ErrDenied) // not counted
	c.countWrite(begun, fmt.Errorf("who knows: %w", errors.New("what")))
	type counts struct{ ok, conflict, notApplied, unknown uint64 }
	want := counts{ok: 1, conflict: 1, notApplied: 1, unknown: 2}
	check := func(what string) {
		t.Helper()
		got := counts{c.Written.Load(), c.Conflicts.Load(), c.NotApplied.Load(), c.Unknown.Load()}
		if got != want {
			t.Errorf("%s: %+v, want %+v", what, got, want)
		}
	}
	check("one by one")

	c.countCommand(begun, 5, command.Result{Outcomes: []command.Outcome{{
		First:    1,
		Count:    5,
		Rejected: []command.Rejection{{Write: 1}, {Write: 3}},
	}}}, nil)
	c.countCommand(begun, 7, command.Result{Status: command.StatusNoSession}, nil)
	c.countCommand(begun, 11, command.Result{}, errs.WithCause(errs.ErrUnknownOutcome, errs.ErrNoLeader))
	c.countCommand(begun, 13, command.Result{}, errs.WithCause(errs.ErrNotApplied, errs.ErrNoLeader))
	c.countCommand(begun, 0, command.Result{}, nil) // opens a session
	want.ok, want.conflict, want.notApplied, want.unknown = 1+3, 1+2, 1+7+13, 2+11
	check("by a client")
}

func TestCountingAllocatesNothing(t *testing.T) {
	c, begun := quickCounters(), time.Now()
	err := errs.WithCause(errs.ErrNotApplied, errs.ErrNoLeader)
	if n := testing.AllocsPerRun(1000, func() {
		c.countWrite(begun, nil)
		c.countWrite(begun, err)
		c.Read(context.Background(), begun, protocol.LinearizableReads, nil)
		c.Read(context.Background(), begun, 9, err)
		c.countCommand(begun, 10, command.Result{}, nil)
	}); n != 0 {
		t.Errorf("%v allocations, want 0", n)
	}
}

// BenchmarkCounting measures the cost of the counters for each read or write.
func BenchmarkCounting(b *testing.B) {
	b.Run("read", func(b *testing.B) {
		c := quickCounters()
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				c.Read(context.Background(), time.Now(), protocol.StaleReads, nil)
			}
		})
	})
	b.Run("write", func(b *testing.B) {
		c := quickCounters()
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				c.countWrite(time.Now(), nil)
			}
		})
	})
}
