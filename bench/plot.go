package main

import (
	"fmt"
	"image/color"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
)

// colours gives each system the same colour in all plots. Systems without a colour are not drawn.
var colours = map[string]color.Color{
	"skiff":      color.RGBA{0x1b, 0x6e, 0xb5, 0xff},
	"skiff-4k":   color.RGBA{R: 0x0d, G: 0x35, B: 0x5c, A: 0xff},
	"skiff-dial": color.RGBA{0x4f, 0xb3, 0xbf, 0xff},
	"skiff-bolt": color.RGBA{0x8f, 0xbc, 0xe6, 0xff},
	"etcd":       color.RGBA{0xd6, 0x5f, 0x1a, 0xff},
	"nats":       color.RGBA{0xe8, 0xb0, 0x3c, 0xff},
	"dragonboat": color.RGBA{0xa8, 0x4f, 0x8c, 0xff},
	"raft":       color.RGBA{0x8a, 0x8a, 0x8a, 0xff},
	"goleveldb":  color.RGBA{0x5b, 0x9a, 0x5b, 0xff},
}

// bar is the median rate of one system in one case.
type bar struct {
	system  string
	callers int
	rate    float64
}

// plotWorkloads draws a bar chart of each basic workload: operations per second by callers and
// system.
func plotWorkloads(dir string, cases []caseResult) error {
	for _, w := range workloads {
		bars := barsOf(w, cases)
		if len(bars) == 0 {
			continue
		}
		if err := plotBars(filepath.Join(dir, fileName(w.name)), w.name, bars); err != nil {
			return fmt.Errorf("plot %s: %w", w.name, err)
		}
	}
	return nil
}

// barsOf returns the bars of a workload's plot, or none if the workload has no plot.
func barsOf(w workload, cases []caseResult) (bars []bar) {
	for _, c := range cases {
		for _, m := range c.Systems {
			if c.Workload == w.name && w.topic == basic && colours[m.System] != nil {
				bars = append(bars, bar{system: m.System, callers: c.Callers, rate: median(m.Rates)})
			}
		}
	}
	return bars
}

// renderPlots links the files that plotWorkloads writes.
func renderPlots(r throughputResult) string {
	var links []string
	for _, w := range workloads {
		if len(barsOf(w, r.Cases)) > 0 {
			links = append(links, fmt.Sprintf("![%s](%s)", w.name, fileName(w.name)))
		}
	}
	return paragraphs(links...)
}

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

func fileName(workload string) string {
	return notInNames.ReplaceAllString(strings.ToLower(workload), "-") + ".svg"
}

func plotBars(file, title string, all []bar) error {
	p := plot.New()
	p.Title.Text, p.X.Label.Text, p.Y.Label.Text = title, "callers", "operations per second"
	p.Y.Min, p.Legend.Top, p.Legend.Left = 0, true, true
	callers := distinct(all, func(b bar) int { return b.callers })
	slices.Sort(callers)
	names := distinct(all, func(b bar) string { return b.system })
	const width = 10
	for i, name := range names {
		values := make(plotter.Values, len(callers))
		for _, b := range all {
			if b.system == name {
				values[slices.Index(callers, b.callers)] = b.rate
			}
		}
		bars, err := plotter.NewBarChart(values, vg.Points(width))
		if err != nil {
			return err
		}
		bars.Color, bars.LineStyle.Width = colours[name], 0
		bars.Offset = vg.Points(width * (float64(i) - float64(len(names)-1)/2))
		p.Add(bars)
		p.Legend.Add(name, bars)
	}
	labels := make([]string, len(callers))
	for i, n := range callers {
		labels[i] = fmt.Sprint(n)
	}
	p.NominalX(labels...)
	return p.Save(5*vg.Inch, 3*vg.Inch, file)
}

// distinct returns the distinct values of a property, in order of appearance.
func distinct[E any, T comparable](elements []E, of func(E) T) (all []T) {
	for _, e := range elements {
		if v := of(e); !slices.Contains(all, v) {
			all = append(all, v)
		}
	}
	return all
}
