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

// A refused candidate may be unable to win, so it can prevent only an early campaign.
func TestOnlyTheWinnerOfAPollIsARival(t *testing.T) {
	for _, s := range []struct {
		name, poller string
		pause        time.Duration
		isRival      bool
	}{
		{name: "its own poll", poller: "a", pause: time.Millisecond, isRival: true},
		{name: "another voter's poll", poller: "b", pause: time.Millisecond},
		{name: "an old poll", poller: "a", pause: time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			ties, heard := tieBreaker{timeout: time.Second}, time.Now()
			ties.requested(s.poller, true /* isPoll */)
			time.Sleep(s.pause)
			ties.requested("a", false /* isPoll */)
			if got, yields := ties.hasRival(heard), ties.yields(heard); got != s.isRival || yields {
				t.Errorf("after %s: hasRival is %v and yields is %v, want %v and false", s.name, got, yields, s.isRival)
			}
		})
	}
}
