package main

import (
	"encoding/xml"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// drawing is a parsed plot.
type drawing struct {
	Texts      []string `xml:"text"`
	Rectangles []struct {
		Width float64 `xml:"width,attr"`
	} `xml:"rect"`
}

func parsePlot(t *testing.T, p plot) (d drawing) {
	t.Helper()
	require.NoError(t, xml.Unmarshal([]byte(p.svg), &d))
	return d
}

// barLengths returns the widths of all rectangles but the first, which is the background.
func (d drawing) barLengths() (lengths []float64) {
	for _, r := range d.Rectangles[1:] {
		lengths = append(lengths, r.Width)
	}
	return lengths
}

func TestPlotHasTheLabelsOfTheTables(t *testing.T) {
	d := parsePlot(t, workloadPlot(sampleResults(), "get, leader", "Gets"))

	for _, want := range []string{"1 caller", "Skiff by Dial", "raft by hand", "6,000", "8,000 †"} {
		if !slices.Contains(d.Texts, want) {
			t.Errorf("got %q, want %q among them", d.Texts, want)
		}
	}
}

func TestEachNumberOfCallersHasItsOwnScale(t *testing.T) {
	one := steadyCase("put, leader", map[string]float64{"skiff": 10})
	many := steadyCase("put, leader", map[string]float64{"skiff": 10_000})
	many.Callers = 64
	r := results{Throughput: &throughputResult{Cases: []caseResult{one, many}}}

	got := parsePlot(t, workloadPlot(r, "put, leader", "Puts")).barLengths()
	if len(got) != 2 || got[0] != got[1] {
		t.Errorf("got bars of %v pixels, want two of the same length", got)
	}
}

func TestBothFailoversShareOneScale(t *testing.T) {
	r := results{Failovers: []failovers{
		{System: "etcd", Each: []failoverResult{{Seconds: 1}}},
		{System: "etcd", Frozen: true, Each: []failoverResult{{Seconds: 2}}},
	}}

	got := parsePlot(t, headlinePlot(r)).barLengths()
	if len(got) != 2 || 2*got[0] != got[1] {
		t.Errorf("got bars of %v pixels, want the second twice as long as the first", got)
	}
}

func TestNoPlotsWithoutResults(t *testing.T) {
	if got := allPlots(results{}); len(got) > 0 {
		t.Errorf("got %v, want no plots", got)
	}
}
