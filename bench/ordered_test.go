package main

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestOrderedWritersRun(t *testing.T) {
	c, err := parse([]string{"-systems", "skiff-dial,goleveldb", "-rounds", "2", "-slice", "2ms"})
	require.NoError(t, err)
	var r results
	require.NoError(t, measureOrdered(t.Context(), c, t.TempDir(), &r))
	if len(r.Ordered) != 2 {
		t.Fatalf("got %+v, want the results of 2 writers", r.Ordered)
	}
	if first := r.Ordered[0]; len(first.Rates) != 2 || len(first.OthersMillis) != 2 {
		t.Fatalf("the first writer has the rates %v and the latencies %v, want 2 of each, one per round",
			first.Rates, first.OthersMillis)
	}
	if rate := r.Ordered[1].Rates[1]; rate <= 0 {
		t.Errorf("the second writer has the rate %v in the second round, want more than 0", rate)
	}
}

func TestOrderedReport(t *testing.T) {
	got := strings.Join(strings.Fields(report(results{Ordered: []orderedResult{
		{Writer: titlePutLoop, Rates: []float64{1000}},
		{Writer: titleBulk, Rates: []float64{80_000}, OthersMillis: []float64{7}},
		{Writer: titleNats, Rates: []float64{20_000}},
	}})), " ")

	const want = "| 80,000 | 80.00 | 4.00 | 7.00 ms |"
	if !strings.Contains(got, want) {
		t.Errorf("the report is %q, want %q in it", got, want)
	}
}
