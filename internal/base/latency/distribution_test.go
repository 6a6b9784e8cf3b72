package latency

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestDistribution(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		durations := rapid.SliceOfN(rapid.Int64Range(0, 1<<62), 1, 100).Draw(t, "durations")

		var h, half Distribution
		for i, d := range durations {
			if i%2 == 0 {
				h.Add(time.Duration(d))
			} else {
				half.Add(time.Duration(d))
			}
		}
		h.Merge(&half)
		if got := h.Count(); got != int64(len(durations)) {
			t.Fatalf("count is %d, want %d", got, len(durations))
		}

		slices.Sort(durations)
		q := rapid.Float64Range(0, 0.999).Draw(t, "q")
		want := durations[int(q*float64(len(durations)))]
		if got := int64(h.Quantile(q)); got < want || float64(got) > float64(want)*1.07 {
			t.Fatalf("quantile %v of %v is %d, want %d", q, durations, got, want)
		}
	})
}
