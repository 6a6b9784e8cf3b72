package main

import (
	"fmt"
	"html"
	"strings"
)

// The dimensions of all plots, in pixels. The width fits the text column of a page on GitHub.
const (
	plotWidth  = 800
	plotMargin = 16
	lineHeight = 18
)

// textStyle is a CSS class of svgFrame.
type textStyle string

const (
	plainText    textStyle = "plain"
	titleText    textStyle = "title"
	boldText     textStyle = "bold"
	noteText     textStyle = "note"
	centeredText textStyle = "centered"
	rightText    textStyle = "right"
)

// svgFrame takes the width, the height and the elements. Its background is opaque, so that a plot
// is readable on a dark page too.
const svgFrame = `<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d">
<style>
text { font: 13px Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 15px; font-weight: bold }
.bold { font-weight: bold }
.note { fill: #59636e }
.centered { text-anchor: middle }
.right { text-anchor: end }
</style>
<rect width="%[1]d" height="%[2]d" rx="6" fill="#fff" stroke="#d1d9e0"/>
%[3]s</svg>
`

// point is a position in pixels from the top left corner.
type point struct{ x, y float64 }

// stroke is the look of a line.
type stroke struct {
	colour string
	width  float64
	dash   float64 // the length of dashes and gaps, or 0 for a solid line
}

// canvas collects the elements of an SVG image.
type canvas struct {
	elements strings.Builder
}

// text draws one line of text, whose baseline is at at.y.
func (c *canvas) text(at point, style textStyle, text string) {
	fmt.Fprintf(&c.elements, `<text x="%.0f" y="%.0f" class="%s">%s</text>`+"\n",
		at.x, at.y, style, html.EscapeString(text))
}

func (c *canvas) rectangle(topLeft point, width, height float64, colour string) {
	fmt.Fprintf(&c.elements, `<rect x="%.0f" y="%.0f" width="%.0f" height="%.0f" fill="%s"/>`+"\n",
		topLeft.x, topLeft.y, width, height, colour)
}

func (c *canvas) line(s stroke, points ...point) {
	var pairs []string
	for _, p := range points {
		pairs = append(pairs, fmt.Sprintf("%.0f,%.0f", p.x, p.y))
	}

	const element = `<polyline points="%s" fill="none" stroke="%s" stroke-width="%g" stroke-dasharray="%g"/>`
	fmt.Fprintf(&c.elements, element+"\n", strings.Join(pairs, " "), s.colour, s.width, s.dash)
}

// svg returns the image, whose lowest baseline is at bottom.
func (c *canvas) svg(bottom float64) string {
	return fmt.Sprintf(svgFrame, plotWidth, int(bottom)+plotMargin, &c.elements)
}
