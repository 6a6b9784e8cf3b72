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
	if len(r.Ordered) != 2 || len(r.Ordered[0].Rates) != 2 || len(r.Ordered[0].OthersMillis) != 2 || r.Ordered[1].Rates[1] <= 0 {
		t.Errorf("got %+v, want two rounds of two writers", r.Ordered)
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
