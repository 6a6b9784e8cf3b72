package queue

import (
	"fmt"
	"testing"
	"time"
)

// A window is bounded, and never so small after dropping jobs that it would read them again at once.
func TestWindowBounds(t *testing.T) {
	const keys = layout("q/")
	for _, size := range []int{0, 100 << 10, 9 << 20} {
		t.Run(fmt.Sprint(size, " bytes"), func(t *testing.T) {
			w := newWindow(keys.jobs(ready))
			w.horizon = w.limit
			value := make([]byte, size)

			var e *entry
			for i := range 3 * windowSize {
				e, _ = keys.parseEntry(keys.job(header{state: ready, time: time.Unix(int64(i), 0), id: "A"}), value)
				w.put(e)
			}
			if most := 2*windowSize + e.weight(); w.weight < windowSize || w.weight > most {
				t.Errorf("the weight is %d, want %d to %d", w.weight, windowSize, most)
			}
		})
	}
}
