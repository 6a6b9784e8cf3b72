package main

import (
	"image/color"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
)

func plotSamples(file string, samples []sample) error {
	p := plot.New()
	p.X.Label.Text, p.Y.Label.Text, p.Legend.Top = "minutes", "MB, highest of three nodes", true

	for _, series := range []struct {
		name  string
		color color.RGBA
		bytes func(sample) int64
	}{
		{"data directory", color.RGBA{0x1b, 0x6e, 0xb5, 0xff}, func(s sample) int64 { return s.disk }},
		{"of that, state store", color.RGBA{0x4f, 0xb3, 0xbf, 0xff}, func(s sample) int64 { return s.state }},
		{"values in the full queue", color.RGBA{0x8a, 0x8a, 0x8a, 0xff}, func(sample) int64 {
			return queueLength * valueSize
		}},
		{"resident memory", color.RGBA{0xd6, 0x5f, 0x1a, 0xff}, func(s sample) int64 { return s.memory }},
	} {
		var points plotter.XYs
		for _, s := range samples {
			points = append(points, plotter.XY{X: s.at.Minutes(), Y: float64(series.bytes(s)) / 1e6})
		}

		line, err := plotter.NewLine(points)
		if err != nil {
			return err
		}
		line.Color = series.color
		p.Add(line)
		p.Legend.Add(series.name, line)
	}

	p.X.Min, p.Y.Min, p.Y.Max = 0, 0, p.Y.Max*1.35 // leaves room for the legend
	return p.Save(7*vg.Inch, 3.5*vg.Inch, file)
}
