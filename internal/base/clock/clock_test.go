package clock

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

const hour = int64(time.Hour / time.Microsecond)

// Each case lists the clocks' errors in hours, starting with this member's clock. The value 99
// stands for a voter that does not respond.
func TestMinorityOfWrongClocks(t *testing.T) {
	const silent = 99
	for _, test := range []struct {
		hours []int64
		want  int64 // error of cluster time in hours; silent if it is unknown
	}{
		{[]int64{0}, 0},
		{[]int64{1, 0, 0}, 0},
		{[]int64{-1, 0, 0}, 0},
		{[]int64{0, 1, -1}, 0},
		{[]int64{0, 1, 1}, 1}, // the majority is wrong
		{[]int64{1, 0, 1, 0, 0}, 0},
		{[]int64{1, 0}, 0},
		{[]int64{0, 1}, 0},
		{[]int64{1, 0, silent}, 0},
		{[]int64{1, 1, 0, silent, silent}, 0}, // the unresponsive voters' clocks could be right
		{[]int64{0, silent, silent}, silent},
		{[]int64{0, 0, silent, silent}, silent},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := New(func() int64 { return Wall() + test.hours[0]*hour })
			if c.Now() != 0 {
				t.Error("got a time before any clock is known, want 0")
			}

			var others []string
			for _, hours := range test.hours[1:] {
				others = append(others, fmt.Sprintf("%d %d", len(others), hours))
			}
			c.Measure(others, func(voter string) (int64, error) {
				var number, hours int64
				_, _ = fmt.Sscan(voter, &number, &hours)
				if hours == silent {
					return 0, errors.New("no answer")
				}
				time.Sleep(10 * time.Millisecond) // network delay in each direction
				defer time.Sleep(10 * time.Millisecond)
				return Wall() + hours*hour, nil
			})

			time.Sleep(time.Minute)
			want := Wall() + test.want*hour
			if test.want == silent {
				want = 0
			}
			if got := c.Now(); got != want {
				t.Errorf("%v: %d µs more than expected", test.hours, got-want)
			}
		})
	}
}

// The last measurement of an unresponsive voter stays in use. Cluster time does not jump when this
// member's own clock is adjusted.
func TestRepeatedMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, silent := int64(0), error(nil)
		c := New(func() int64 { return Wall() + own })
		ask := func(string) (int64, error) { return Wall(), silent }
		c.Measure([]string{"a", "b"}, ask)
		own, silent = hour, errors.New("no answer")
		for range 3 {
			time.Sleep(time.Minute)
			if got := c.Now(); got != Wall() {
				t.Errorf("%d µs more than expected", got-Wall())
			}
			c.Measure([]string{"a", "b"}, ask)
		}
		c.Measure([]string{"b"}, ask)
		if len(c.others) != 1 {
			t.Errorf("a voter that has left is remembered: %v", c.others)
		}
	})
}
