package main

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestReportShowsTheLaterRunOfTenfoldCases(t *testing.T) {
	const name = "stale get, ten times the data"
	for _, test := range []struct {
		delay          time.Duration // of the part tenfold
		want, unwanted string
	}{
		{delay: time.Hour, want: "| 222 | 444 |", unwanted: "| 111 |"},
		{delay: -time.Hour, want: "| 111 |", unwanted: "| 222 |"},
	} {
		dir := t.TempDir()
		full := sampleResults()
		full.Runs[0].When = time.Now()
		full.Throughput.Cases = append(full.Throughput.Cases, steadyCase(name, map[string]float64{"skiff": 111}))
		require.NoError(t, full.save(dir, "throughput"))
		repeated := steadyCase(name, map[string]float64{"skiff": 222, "skiff-4k": 444})
		tenfold := results{
			Runs:    []runInfo{{Part: "tenfold", When: time.Now().Add(test.delay)}},
			Tenfold: &throughputResult{Cases: []caseResult{repeated}},
		}
		require.NoError(t, tenfold.save(dir, "tenfold"))
		all, err := loadResults(dir)
		require.NoError(t, err)

		text := strings.Join(strings.Fields(report(all)), " ")
		if !strings.Contains(text, test.want) || strings.Contains(text, test.unwanted) {
			t.Errorf("%+v: got %s, want %q and no %q", test, text, test.want, test.unwanted)
		}
		if !strings.Contains(text, "| put, leader | 1 | 6,000 |") {
			t.Errorf("got %s, want the other cases unchanged", text)
		}
	}
}
