package membership

import (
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
				t.Errorf("%s: active %v, %v", when, w.Active(), err)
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
		w.End(nil)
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
				t.Errorf("%+v: %v, active: %v", step, err, w.Active())
			}
		}
	})
}
