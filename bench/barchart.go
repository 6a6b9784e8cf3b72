package main

import "slices"

// The dimensions of a bar chart, in pixels.
const (
	groupWidth = 96 // of the column with the groups' names
	nameWidth  = 96 // of the column with the systems' names
	valueWidth = 68 // after the longest bar, for its value and the gap to the next panel
	barHeight  = 13
	blockGap   = 6 // between two groups, and below a title

	panelsLeft = plotMargin + groupWidth + nameWidth
)

// barChart has panels of horizontal bars side by side, with one row for each system.
type barChart struct {
	title  string
	groups []systemGroup
	panels []panel
	note   string
}

// systemGroup holds the systems that are compared with each other.
type systemGroup struct {
	title   string
	systems []string
}

// panel is one column of a barChart.
type panel struct {
	title     string
	bars      map[string]bar // by system
	fullScale float64        // the value of a bar that fills the panel
}

type bar struct {
	value float64
	label string
}

// add adds a system's bar, and widens the scale to fit it.
func (p *panel) add(system string, b bar) {
	if p.bars == nil {
		p.bars = map[string]bar{}
	}
	p.bars[system] = b
	p.fullScale = max(p.fullScale, b.value)
}

// drawBarCharts returns an image with the charts below each other, or "" if none has a panel.
func drawBarCharts(charts ...barChart) string {
	charts = slices.DeleteFunc(charts, func(b barChart) bool { return len(b.panels) == 0 })
	if len(charts) == 0 {
		return ""
	}

	var c canvas
	var bottom float64
	for _, chart := range charts {
		bottom = chart.draw(&c, bottom+plotMargin)
	}
	return c.svg(bottom)
}

// draw draws the chart below top, and returns its lowest baseline.
func (b barChart) draw(c *canvas, top float64) (y float64) {
	y = top + barHeight
	c.text(point{plotMargin, y}, titleText, b.title)

	y += blockGap + lineHeight
	for i, p := range b.panels {
		c.text(point{b.panelLeft(i), y}, boldText, p.title)
	}

	for _, group := range b.groups {
		y = b.drawGroup(c, group, y)
	}

	if b.note != "" {
		y += blockGap + lineHeight
		c.text(point{plotMargin, y}, noteText, b.note)
	}
	return y
}

// drawGroup draws the rows of the systems that have a bar, and returns its lowest baseline.
func (b barChart) drawGroup(c *canvas, group systemGroup, top float64) (y float64) {
	measured := slices.DeleteFunc(slices.Clone(group.systems), b.lacks)
	if len(measured) == 0 {
		return top
	}

	y = top + blockGap
	c.line(gridStroke, point{plotMargin, y + 1}, point{plotWidth - plotMargin, y + 1})
	if group.title != "" {
		c.text(point{plotMargin, y + lineHeight}, noteText, group.title)
	}

	for _, system := range measured {
		y += lineHeight
		b.drawRow(c, system, y)
	}
	return y
}

func (b barChart) drawRow(c *canvas, system string, baseline float64) {
	c.text(point{plotMargin + groupWidth, baseline}, plainText, plainTitleOf(system))

	top := baseline - barHeight + 2 // centres the bar on the digits
	for i, p := range b.panels {
		bar, ok := p.bars[system]
		if !ok {
			continue
		}

		left, length := b.panelLeft(i), 0.0
		if bar.value > 0 {
			length = (b.panelWidth() - valueWidth) * bar.value / p.fullScale
		}
		c.rectangle(point{left, top}, length, barHeight, colours[system])
		c.text(point{left + length + 4, baseline}, plainText, bar.label)
	}
}

// lacks reports whether no panel has a bar of the system.
func (b barChart) lacks(system string) bool {
	return !slices.ContainsFunc(b.panels, func(p panel) bool {
		_, ok := p.bars[system]
		return ok
	})
}

func (b barChart) panelWidth() float64 { return (plotWidth - panelsLeft) / float64(len(b.panels)) }

func (b barChart) panelLeft(i int) float64 { return panelsLeft + float64(i)*b.panelWidth() }
