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
				ties.granted(heard)
				if got := ties.yields(); got != want {
					t.Errorf("leader %d, pre-vote %d: yields is %v, want %v", leader, i, got, want)
				}
				time.Sleep(ties.timeout / 2)
			}
		}
	})
}
