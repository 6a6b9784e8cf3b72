package membership

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A weakened period lasts until it expires, or until End is called with its own channel. The
// channel of an earlier period does not cancel it.
func TestWeakness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Weakness
		want := func(when string, active bool) {
			t.Helper()
			if err := w.Check(time.Now()); w.Active() != active || (err != nil) != active {
				t.Errorf("%s: got active: %v, and the error %v; want active with an error: %v",
					when, w.Active(), err, active)
			}
		}
		want("never weakened", false)

		first := w.Begin(time.Now().Add(time.Minute), time.Second)
		want("weakened", true)

		second := w.Begin(time.Now().Add(time.Hour), time.Second)
		<-first
		w.End(first)
		want("after the end of the first one", true)
		w.End(second)
		<-second
		want("after the end of the second one", false)

		w.Begin(time.Now().Add(time.Minute), time.Second)
		time.Sleep(time.Minute)
		want("when the time is over", false)

		third := w.Begin(time.Now().Add(time.Minute), time.Second)
		w.Cancel()
		<-third
		want("when an operator has canceled it", false)
	})
}

// A weakened node campaigns once there has been no leader for the given time, counted from Begin or
// from a leader's latest request, whichever is later. The node remains weakened afterwards.
func TestWeaknessWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxLeaderless = time.Second
		var w Weakness
		w.Begin(time.Now().Add(time.Minute), maxLeaderless)
		heard := time.Time{} // the node itself was the leader
		for _, step := range []struct {
			after     time.Duration
			heartbeat bool
			may       bool
		}{
			{after: maxLeaderless - 1}, {after: 1, may: true},
			{heartbeat: true}, {after: maxLeaderless - 1}, {after: 1, may: true}, {heartbeat: true},
		} {
			time.Sleep(step.after)
			if step.heartbeat {
				heard = time.Now()
			}
			if err := w.Check(heard); (err == nil) != step.may || !w.Active() {
				t.Errorf("%+v: got %v, active: %v; want permission: %v, and active", step, err, w.Active(), step.may)
			}
		}
	})
}

func TestPreparedWeakness(t *testing.T) {
	// Each case has a current period of a minute, and a prepared one of an hour.
	for _, c := range []struct {
		name        string
		conclude    func(w *Weakness)
		wantActive  time.Duration // for how long
		wantCurrent bool          // the earlier period's channel stays open
	}{
		{name: "prepared", conclude: func(*Weakness) {}, wantActive: time.Hour, wantCurrent: true},
		{name: "committed", conclude: func(w *Weakness) { w.Commit() }, wantActive: time.Hour},
		{name: "aborted", conclude: (*Weakness).Abort, wantActive: time.Minute, wantCurrent: true},
		{name: "canceled before Commit", conclude: func(w *Weakness) { w.Cancel(); w.Commit() }},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var w Weakness
				start := time.Now()
				ended := w.Begin(start.Add(time.Minute), time.Second)
				w.Prepare(start.Add(time.Hour), time.Second)

				c.conclude(&w)

				isCurrent := true
				select {
				case <-ended:
					isCurrent = false
				default:
				}
				for w.Check(time.Now()) != nil {
					time.Sleep(time.Second)
				}
				if got := time.Since(start); got != c.wantActive || isCurrent != c.wantCurrent {
					t.Errorf("active for %v, current: %v; want %v, %v", got, isCurrent, c.wantActive, c.wantCurrent)
				}
			})
		})
	}
}

func TestWeaknessCallersTakeTurns(t *testing.T) {
	var w Weakness
	canceled, cancel := context.WithCancel(t.Context())
	cancel()

	release, err := w.TakeTurn(canceled)
	if err != nil {
		t.Fatalf("a free turn: %v", err)
	}
	if _, err := w.TakeTurn(canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("a taken turn: got %v, want context.Canceled", err)
	}

	release()
	if _, err := w.TakeTurn(canceled); err != nil {
		t.Errorf("a released turn: %v", err)
	}
}
