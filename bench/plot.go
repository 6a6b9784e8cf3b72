package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// colours gives each system the same colour in all plots: blue for Skiff, and grey for its peers.
// etcd has its own, because the plots of the overload tell their lines apart by colour.
var colours = map[string]string{
	"skiff":      "#14569c",
	"skiff-dial": "#3fa7d6",
	"etcd":       "#d9772b",
	"nats":       "#9aa1a9",
	"dragonboat": "#9aa1a9",
	"raft":       "#9aa1a9",
}

var gridStroke = stroke{colour: "#d1d9e0", width: 1}

// plottedGroups are the rows of a chart of rates: each variant of Skiff, and its peers.
var plottedGroups = []systemGroup{
	{title: "in the process", systems: append([]string{"skiff"}, peers["skiff"]...)},
	{title: "over TCP", systems: append([]string{"skiff-dial"}, peers["skiff-dial"]...)},
}

// plot is an image that the report shows.
type plot struct {
	file        string
	description string // the alternative text
	svg         string // "" if there are no results for the plot
}

// link returns the Markdown that shows the plot, or "" if it has no results.
func (p plot) link() string {
	if p.svg == "" {
		return ""
	}
	return fmt.Sprintf("![%s](%s)", p.description, p.file)
}

func linksTo(plots []plot) string {
	var links []string
	for _, p := range plots {
		links = append(links, p.link())
	}
	return paragraphs(links...)
}

// allPlots returns the plots that have results.
func allPlots(r results) []plot {
	all := slices.Concat([]plot{headlinePlot(r)}, workloadPlots(r), overloadPlots(r.Overload))
	return slices.DeleteFunc(all, func(p plot) bool { return p.svg == "" })
}

func renderPlots(r results) string { return linksTo(workloadPlots(r)) }

// headlinePlot is README's picture.
func headlinePlot(r results) plot {
	callers := slices.Max(headlineCallers)
	rates := barChart{
		title:  fmt.Sprintf("Operations per second at the leader, with %d callers (higher is better)", callers),
		groups: plottedGroups,
	}
	for _, c := range r.latestCases() {
		if slices.Contains(headlineWorkloads, c.Workload) && c.Callers == callers {
			rates.addRates(headlineTitles[c.Workload], c)
		}
	}

	return plot{
		file:        "headline.svg",
		description: "Bar charts of Skiff's gets, puts and failover time, beside those of its peers",
		svg:         drawBarCharts(rates, failoverChart(r.Failovers)),
	}
}

func workloadPlots(r results) []plot {
	return []plot{
		workloadPlot(r, "get, follower", "Linearizable gets per second at a follower"),
		workloadPlot(r, "put, leader", "Puts per second at the leader"),
	}
}

// workloadPlot has a panel for each number of callers.
func workloadPlot(r results, workload, title string) plot {
	chart := barChart{title: title + " (each column has its own scale)", groups: plottedGroups}
	for _, c := range r.latestCases() {
		if c.Workload == workload {
			chart.addRates(describeCallers(c.Callers), c)
		}
	}

	return plot{file: fileName(workload), description: title, svg: drawBarCharts(chart)}
}

func describeCallers(n int) string {
	if n == 1 {
		return "1 caller"
	}
	return count(n) + " callers"
}

// addRates adds a panel with the median rates of a case of gets or puts.
func (b *barChart) addRates(title string, c caseResult) {
	p := panel{title: title}
	for _, group := range b.groups {
		for _, system := range group.systems {
			m, ok := c.of(system)
			if !ok {
				continue
			}

			rate := median(m.Rates)
			label := sig3(rate)
			if !sameGuarantee(system, c.workload()) {
				label += " " + weaker
				b.note = weaker + " A weaker guarantee: these gets are not linearizable."
			}
			p.add(system, bar{value: rate, label: label})
		}
	}

	if len(p.bars) > 0 {
		b.panels = append(b.panels, p)
	}
}

// failoverChart has a panel for each kind of failure. Both have the same scale.
func failoverChart(all []failovers) barChart {
	chart := barChart{title: "Failover: median time until the next write succeeds (lower is better)"}
	killed := panel{title: "after kill -9 of the leader"}
	frozen := panel{title: "after the leader freezes"}
	for _, f := range all {
		times, _ := f.times()
		if len(times) == 0 {
			continue
		}

		p := &killed
		if f.Frozen {
			p = &frozen
		}
		p.add(f.System, bar{value: median(times), label: seconds(median(times))})
	}

	scale := max(killed.fullScale, frozen.fullScale)
	if scale == 0 {
		return chart
	}
	killed.fullScale, frozen.fullScale = scale, scale
	chart.panels = []panel{killed, frozen}
	chart.groups = []systemGroup{{systems: distinct(all, func(f failovers) string { return f.System })}}
	return chart
}

// plainTitleOf returns a system's title in the tables, without Markdown.
func plainTitleOf(system string) string { return strings.ReplaceAll(titleOf(system), "`", "") }

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

func fileName(workload string) string {
	return notInNames.ReplaceAllString(strings.ToLower(workload), "-") + ".svg"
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
