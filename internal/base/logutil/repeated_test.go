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
				t.Errorf("First(%d) = %t, want the opposite", i, first)
			}
		}
		if f.First("0", time.Hour) {
			t.Error("a repeated message is reported again within the hour")
		}
		time.Sleep(time.Hour)
		if !f.First("0", time.Hour) || !f.First("new", time.Hour) {
			t.Error("a message is still suppressed after an hour")
		}
	})
}
