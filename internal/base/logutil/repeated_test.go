package logutil

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestFilter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f RepeatFilter
		for i := range maxRemembered + 10 {
			if first := f.First(fmt.Sprint(i), time.Hour); first != (i < maxRemembered) {
				t.Errorf("%d is reported: %t", i, first)
			}
		}
		if f.First("0", time.Hour) {
			t.Error("it is reported again")
		}
		time.Sleep(time.Hour)
		if !f.First("0", time.Hour) || !f.First("new", time.Hour) {
			t.Error("it is not reported again after an hour")
		}
	})
}
