package main

import (
	"math"
	"math/rand/v2"
	"testing"
)

// The expected ranks come from the standard tables for the sign test.
func TestIntervalRank(t *testing.T) {
	for n, want := range map[int]int{0: 0, 1: 0, 5: 0, 6: 1, 8: 1, 9: 2, 11: 2, 12: 3, 15: 4, 25: 8, 100: 40, 1000: 469} {
		if got := intervalRank(n); got != want {
			t.Errorf("%d samples: rank %d, want %d", n, got, want)
		}
	}
}

func TestEstimate(t *testing.T) {
	for _, c := range []struct {
		samples []float64
		want    string
	}{
		{nil, "NaN"},
		{[]float64{3, 1, 2}, "2.00"},
		{[]float64{6, 1, 5, 2, 4, 3}, "3.50 (1.00–6.00)"},
		{[]float64{1000, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 0}, "5.50 (2.00–9.00)"},
	} {
		if got := estimateOf(c.samples).String(); got != c.want {
			t.Errorf("%v: %s, want %s", c.samples, got, c.want)
		}
	}
	if e := estimateOf([]float64{5, 5}); e.above(1) || e.below(9) {
		t.Error("an estimate without an interval gives an outcome")
	}
}

// The machine's speed varies threefold between rounds, and each slice has noise and rare stalls.
func TestPairedRatioCoversTheTruth(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	noisy := func(rate float64) float64 {
		if r.IntN(20) == 0 {
			rate /= 5
		}
		return rate * math.Exp(0.05*r.NormFloat64())
	}

	const trials, truth = 2000, 1.3
	var covered int
	var widths []float64
	for range trials {
		var a, b []float64
		for range 12 {
			machine := 600 + 1300*r.Float64()
			a, b = append(a, noisy(truth*machine)), append(b, noisy(machine))
		}
		e := pairedRatio(a, b)
		if !e.above(truth) && !e.below(truth) {
			covered++
		}
		widths = append(widths, e.high-e.low)
	}

	if covered < trials*95/100 || covered > trials*98/100 {
		t.Errorf("%d of %d intervals cover the true ratio, want about 96%%", covered, trials)
	}
	if w := median(widths); w > 0.25 {
		t.Errorf("the median interval is %.2f wide, want at most 0.25: the drift does not cancel out", w)
	}
}

func TestPairedRatioWithFailedSlices(t *testing.T) {
	if got := pairedRatio([]float64{0, 0, 4, 1}, []float64{0, 1, 2, 0}).median; got != 2 {
		t.Errorf("median of 0, 2 and infinity: %v, want 2", got)
	}
}
