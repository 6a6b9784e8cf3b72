package main

import (
	"fmt"
	"image/color"
	"path/filepath"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
)

// minOffered is the share of its calls that a phase must offer, or the report marks it.
const minOffered = 0.95

func kibibytes(bytes int) string { return fmt.Sprintf("%d KiB", bytes>>10) }

func (p phaseResult) goodput() (perSecond float64) {
	for _, sample := range p.Goodput {
		perSecond += sample / float64(len(p.Goodput))
	}
	return perSecond
}

// fellBehind reports whether the load generator could not offer the phase's rate.
func (p phaseResult) fellBehind() bool { return float64(p.Offered) < minOffered*float64(p.Due) }

// share formats a rate as a multiple of the capacity.
func (o overloadResult) share(perSecond float64) string {
	return fmt.Sprintf("%.2f", perSecond/o.Capacity.PutsPerSecond)
}

// overloadSizes returns the value sizes that were measured.
func overloadSizes(all []overloadResult) []int {
	return distinct(all, func(o overloadResult) int { return o.ValueBytes })
}

func renderOverload(r results) string {
	all := []string{renderOverloadRuns(r.Overload), renderOverloadPhases(r.Overload)}
	for _, valueBytes := range overloadSizes(r.Overload) {
		all = append(all, fmt.Sprintf("![Goodput over time, with values of %s](%s)", kibibytes(valueBytes), overloadPlot(valueBytes)))
	}
	return paragraphs(all...)
}

func renderOverloadRuns(all []overloadResult) string {
	t := newTable("values", "system", "capacity, puts per second", "with callers", "peak memory, largest member", "client",
		"latest return after a deadline", "last failure after the overload", "elections")
	for _, o := range all {
		client, lastFailure, overrun := "", "none", 0.0
		if o.CallersPeakBytes > 0 {
			client = size(o.CallersPeakBytes)
		}
		if last := o.Phases[len(o.Phases)-1]; last.Failed > 0 {
			lastFailure = seconds(last.LastFailureSeconds)
		}
		for _, p := range o.Phases {
			overrun = max(overrun, p.OverrunSeconds)
		}
		t.add(kibibytes(o.ValueBytes), titleOf(o.System), sig3(o.Capacity.PutsPerSecond), count(o.Capacity.Callers),
			size(o.MemberPeakBytes), client, seconds(overrun), lastFailure, count(o.Elections))
	}
	return t.String()
}

func renderOverloadPhases(all []overloadResult) string {
	t := newTable("values", "system", "load", "offered", "goodput", "puts per second", "p50", "p99")
	note := ""
	for _, o := range all {
		for _, p := range o.Phases {
			offered, p50, p99 := o.share(float64(p.Offered)/p.Seconds), "", ""
			if p.fellBehind() {
				offered += " †"
				note = fmt.Sprintf("† The load generator fell behind: it skipped over %.0f%% of the calls, which it could not start within %d ms.",
					100*(1-minOffered), maxStartLag.Milliseconds())
			}
			if p.Failed < p.Offered {
				p50, p99 = fromMicros(p.Latency.P50Micros), fromMicros(p.Latency.P99Micros)
			}
			t.add(kibibytes(o.ValueBytes), titleOf(o.System), fmt.Sprint(p.Load), offered, o.share(p.goodput()), sig3(p.goodput()), p50, p99)
		}
	}
	return paragraphs(t.String(), note)
}

func overloadPlot(valueBytes int) string { return fileName("overload " + kibibytes(valueBytes)) }

// plotOverload draws the goodput over time for each value size.
func plotOverload(dir string, all []overloadResult) error {
	for _, valueBytes := range overloadSizes(all) {
		runs := slices.DeleteFunc(slices.Clone(all), func(o overloadResult) bool { return o.ValueBytes != valueBytes })
		if err := plotGoodput(filepath.Join(dir, overloadPlot(valueBytes)), runs); err != nil {
			return fmt.Errorf("plot the overload: %w", err)
		}
	}
	return nil
}

func plotGoodput(file string, runs []overloadResult) error {
	p := plot.New()
	p.Title.Text = "puts of " + kibibytes(runs[0].ValueBytes)
	p.X.Label.Text, p.Y.Label.Text = "seconds", "multiple of each system's capacity"
	p.Y.Min, p.Legend.Top, p.Legend.Left = 0, true, true
	add := func(name string, points plotter.XYs, c color.Color, dashes ...vg.Length) error {
		line, err := plotter.NewLine(points)
		if err == nil {
			line.Color, line.Width, line.Dashes = c, vg.Points(1.5), dashes
			p.Add(line)
			p.Legend.Add(name, line)
		}
		return err
	}
	load, _ := runs[0].curves()
	if err := add("load", load, color.Gray{0x8a}, vg.Points(3)); err != nil {
		return err
	}
	for _, o := range runs {
		_, goodput := o.curves()
		if err := add(o.System, goodput, colours[o.System]); err != nil {
			return err
		}
	}
	return p.Save(6*vg.Inch, 3*vg.Inch, file)
}

// curves returns the load and the goodput by time, as multiples of the capacity.
func (o overloadResult) curves() (load, goodput plotter.XYs) {
	for i, p := range o.Phases {
		begin := float64(i) * p.Seconds
		load = append(load, plotter.XY{X: begin, Y: p.Load}, plotter.XY{X: begin + p.Seconds, Y: p.Load})
		for j, sample := range p.Goodput {
			middle := begin + (float64(j)+0.5)*p.Seconds/float64(len(p.Goodput))
			goodput = append(goodput, plotter.XY{X: middle, Y: sample / o.Capacity.PutsPerSecond})
		}
	}
	return load, goodput
}
