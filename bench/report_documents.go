package main

import (
	"fmt"
	"slices"
)

// documentFigure is a column of the tables of the part documents.
type documentFigure struct {
	title string
	of    func(documentCost) float64
}

var documentFigures = []documentFigure{
	{"puts per second", func(c documentCost) float64 { return c.PutsPerSecond }},
	{"CPU ms per MiB", func(c documentCost) float64 { return c.CPUMillisPerMiB }},
	{"MiB written per MiB", func(c documentCost) float64 { return c.WrittenPerMiB }},
	{"disk space, MB", func(c documentCost) float64 { return c.DiskBytes / 1e6 }},
	{"peak memory, MB", func(c documentCost) float64 { return c.PeakMemoryBytes / 1e6 }},
}

func (f documentFigure) samples(s documentSeries) (all []float64) {
	for _, run := range s.Runs {
		all = append(all, f.of(run))
	}
	return all
}

func renderDocuments(r results) string {
	d := r.Documents
	if d == nil || len(d.Series) == 0 {
		return ""
	}

	return paragraphs(
		fmt.Sprintf("Each member holds %s MiB of JSON documents of %s, which compress 3.4:1, and takes %s MiB of puts. "+
			"The figures are medians of %d runs, with their confidence intervals. They include the background work, "+
			"and are per member, except for the rate.",
			count(d.StoredMiB), kibibytes(documentSize), count(measuredBytes(d.StoredMiB)>>20),
			len(d.Series[0].Runs)),
		d.figures(),
		d.ratios())
}

func documentTable(subject string) *table {
	header := []string{"case", subject}
	for _, f := range documentFigures {
		header = append(header, f.title)
	}
	return newTable(header...)
}

func (d documentsResult) figures() string {
	t := documentTable("system")
	for _, s := range d.Series {
		row := []string{string(s.Case), d.titleOf(s)}
		for _, f := range documentFigures {
			row = append(row, estimateOf(f.samples(s)).sig3())
		}
		t.add(row...)
	}
	return t.String()
}

// ratios compares the first system of each case with the others, round by round.
func (d documentsResult) ratios() string {
	t := documentTable("ratio")
	for _, other := range d.Series {
		first := d.Series[slices.IndexFunc(d.Series, func(s documentSeries) bool { return s.Case == other.Case })]
		if first.System == other.System {
			continue
		}

		row := []string{string(other.Case), d.titleOf(first) + " ÷ " + d.titleOf(other)}
		for _, f := range documentFigures {
			row = append(row, pairedRatio(f.samples(first), f.samples(other)).String())
		}
		t.add(row...)
	}
	return t.String()
}

func (d documentsResult) titleOf(series documentSeries) string {
	if s, err := systemNamed(series.System); err == nil && s.baseline {
		return s.title + ", " + d.Baseline
	}
	return titleOf(series.System)
}
