package consensus

import (
	"testing"
	"testing/synctest"
	"time"
)

// A candidate that asks for pre-votes again and again, but never wins, delays others only once.
func TestMemberYieldsOncePerLostLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ties := tieBreaker{timeout: time.Second}
		for leader := range 2 {
			heard := time.Now()
			time.Sleep(ties.timeout)
			for i, want := range []bool{true, true, false, false} {
				ties.granted(heard, false /* isPoll */)
				if got := ties.yields(heard); got != want {
					t.Errorf("leader %d, pre-vote %d: yields is %v, want %v", leader, i, got, want)
				}
				time.Sleep(ties.timeout / 2)
			}
		}
	})
}

// A failed attempt to replace a crashed leader early must not cause a split vote in the usual failover.
func TestEarlyAttemptDoesNotUseUpTheYield(t *testing.T) {
	const timeout = time.Second
	for name, attempt := range map[string]struct {
		after  time.Duration
		isPoll bool
	}{
		"an early pre-vote": {after: timeout / 2},
		"a late poll":       {after: timeout + timeout/2, isPoll: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ties, heard := tieBreaker{timeout: timeout}, time.Now()
			time.Sleep(attempt.after)
			ties.granted(heard, attempt.isPoll)
			first := ties.yields(heard)
			time.Sleep(timeout)
			ties.granted(heard, false /* isPoll */)
			if second := ties.yields(heard); !first || !second {
				t.Errorf("%s: yields is %v and then %v, want true twice", name, first, second)
			}
		})
	}
}
