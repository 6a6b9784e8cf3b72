package main

import (
	"fmt"
	"math"
	"slices"
)

// The edges of the area that has the curves, in pixels. The legend is to its right.
const (
	curvesLeft   = 44
	curvesRight  = 630
	curvesTop    = 52
	curvesBottom = 262
)

// loadSample is a rate at one time, as a multiple of the system's capacity.
type loadSample struct{ seconds, share float64 }

// curve is a line of a plot, with its name in the legend.
type curve struct {
	name    string
	stroke  stroke
	samples []loadSample
}

// overloadPlots returns a plot of the goodput over time for each value size.
func overloadPlots(all []overloadResult) (plots []plot) {
	for _, valueBytes := range overloadSizes(all) {
		runs := slices.DeleteFunc(slices.Clone(all), func(o overloadResult) bool { return o.ValueBytes != valueBytes })
		plots = append(plots, plot{
			file:        fileName("overload " + kibibytes(valueBytes)),
			description: "Goodput over time, with values of " + kibibytes(valueBytes),
			svg:         drawGoodput(runs),
		})
	}
	return plots
}

// drawGoodput draws runs that have the same value size and the same phases.
func drawGoodput(runs []overloadResult) string {
	load := runs[0].loadCurve()
	curves := []curve{load}
	for _, o := range runs {
		curves = append(curves, o.goodputCurve())
	}

	var c canvas
	title := "Goodput of puts of " + kibibytes(runs[0].ValueBytes) + ", as a multiple of each system's own capacity"
	c.text(point{plotMargin, plotMargin + barHeight}, titleText, title)

	a := axesFor(curves)
	a.drawGrid(&c, load)
	for i, curve := range curves {
		a.drawCurve(&c, curve)
		drawLegendEntry(&c, curve, i)
	}
	return c.svg(curvesBottom + lineHeight)
}

func (o overloadResult) loadCurve() curve {
	load := curve{name: "load", stroke: stroke{colour: "#59636e", width: 1.5, dash: 4}}
	for i, p := range o.Phases {
		begin := float64(i) * p.Seconds
		load.samples = append(load.samples,
			loadSample{seconds: begin, share: p.Load},
			loadSample{seconds: begin + p.Seconds, share: p.Load})
	}
	return load
}

func (o overloadResult) goodputCurve() curve {
	goodput := curve{name: plainTitleOf(o.System), stroke: stroke{colour: colours[o.System], width: 2}}
	for i, p := range o.Phases {
		begin := float64(i) * p.Seconds
		for j, rate := range p.Goodput {
			middle := begin + (float64(j)+0.5)*p.Seconds/float64(len(p.Goodput))
			share := rate / o.Capacity.PutsPerSecond
			goodput.samples = append(goodput.samples, loadSample{seconds: middle, share: share})
		}
	}
	return goodput
}

// axes maps samples to pixels. Both axes start at 0.
type axes struct{ maxSeconds, maxShare float64 }

func axesFor(curves []curve) (a axes) {
	for _, curve := range curves {
		for _, s := range curve.samples {
			a.maxSeconds = max(a.maxSeconds, s.seconds)
			a.maxShare = max(a.maxShare, math.Ceil(s.share))
		}
	}
	return a
}

func (a axes) position(s loadSample) point {
	return point{
		x: curvesLeft + (curvesRight-curvesLeft)*s.seconds/a.maxSeconds,
		y: curvesBottom - (curvesBottom-curvesTop)*s.share/a.maxShare,
	}
}

// drawGrid labels each whole multiple of the capacity, and each time at which the load changes.
func (a axes) drawGrid(c *canvas, load curve) {
	for share := range int(a.maxShare) + 1 {
		left := a.position(loadSample{share: float64(share)})
		c.line(gridStroke, left, point{curvesRight, left.y})
		c.text(point{left.x - 8, left.y + 4}, rightText, fmt.Sprintf("%d×", share))
	}

	for _, at := range distinct(load.samples, func(s loadSample) float64 { return s.seconds }) {
		bottom := a.position(loadSample{seconds: at})
		c.text(point{bottom.x, bottom.y + lineHeight}, centeredText, fmt.Sprintf("%.3g s", at))
	}
}

func (a axes) drawCurve(c *canvas, curve curve) {
	var points []point
	for _, s := range curve.samples {
		points = append(points, a.position(s))
	}
	c.line(curve.stroke, points...)
}

func drawLegendEntry(c *canvas, curve curve, row int) {
	const left, lineLength = curvesRight + 24, 28
	y := float64(curvesTop + row*(lineHeight+blockGap))

	c.line(curve.stroke, point{left, y}, point{left + lineLength, y})
	c.text(point{left + lineLength + 8, y + 4}, plainText, curve.name)
}
