package backlog

import (
	"testing"
	"testing/synctest"
	"time"
)

// follow replicates a source that makes one change per second. Writing a change takes the time
// takes. follow returns how many changes belonged to a backlog.
func follow(c *CatchUp, made time.Time, changes int, takes time.Duration) (polite int) {
	for range changes {
		made = made.Add(time.Second)
		time.Sleep(time.Until(made))
		if c.Includes(made) {
			polite++
		}
		time.Sleep(takes)
	}
	return polite
}

func TestCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := time.Now()
		time.Sleep(100 * time.Second)
		c := NewCatchUp()
		if n := follow(c, before, 300, 100*time.Millisecond); n != 100 {
			t.Errorf("at the start: got a backlog of %d changes, want 100", n)
		}
		cut := time.Now()
		time.Sleep(5 * time.Second)
		if n := follow(c, cut, 50, 100*time.Millisecond); n != 0 {
			t.Errorf("after a short outage: got a backlog of %d changes, want 0", n)
		}
		cut = time.Now()
		time.Sleep(time.Minute)
		if n := follow(c, cut, 300, 100*time.Millisecond); n != 60 {
			t.Errorf("after a minute: got a backlog of %d changes, want 60", n)
		}
	})
}

// A replica that is slower than its source does not fall back to background priority repeatedly.
func TestSlowCopyHasOneBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCatchUp()
		if n := follow(c, time.Now(), 1000, 2*time.Second); n > 30 {
			t.Errorf("got a backlog of %d changes, want at most 30", n)
		}
	})
}

// The source's clock is an hour behind, or ahead.
func TestCatchUpWithWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, ahead := range []time.Duration{-time.Hour, time.Hour} {
			c, polite := NewCatchUp(), 0
			for range 2 * 3600 {
				if c.Includes(time.Now().Add(ahead)) {
					polite++
				}
				time.Sleep(time.Second)
			}
			if polite > 3601 {
				t.Errorf("%v ahead: got a backlog of %d changes, want at most 3601", ahead, polite)
			}
		}
	})
}
