package admin

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCPUHandoversAreRationed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		active, flooded := false, false
		l := New(Config{
			Active:  ActiveFrom(WithActive(t.Context(), func() bool { return active })),
			Flooded: func() bool { return flooded },
		})
		for _, step := range []struct {
			name string
			do   func()
			want bool
		}{
			{"at the start", func() {}, true},
			{"after a handover", l.recordCPUHandover, false},
			{"nine minutes later", func() { time.Sleep(9 * time.Minute) }, false},
			{"ten minutes later", func() { time.Sleep(time.Minute) }, true},
			{"overloaded by its own writes", func() { flooded = true }, false},
			{"after that overload", func() { flooded = false }, true},
			{"on the active machine", func() { active = true }, false},
		} {
			step.do()
			if l.MayHandOverForCPU() != step.want {
				t.Errorf("%s: got %t, want %t", step.name, !step.want, step.want)
			}
		}
	})
}
