//go:build unix

package main

import (
	"bytes"
	"fmt"
	"os"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// sweepPanel is one row of the plot.
type sweepPanel struct {
	label string
	top   float64 // of the axis
	value func(sweepPoint) float64
}

func sweepPanels() []sweepPanel {
	return []sweepPanel{
		{"goodput, % of capacity", 110, func(p sweepPoint) float64 { return 100 * p.Goodput / p.Capacity }},
		{"p50 of successes, ms", millis(callDeadline), func(p sweepPoint) float64 { return p.P50 }},
		{"p99 of successes, ms", millis(callDeadline), func(p sweepPoint) float64 { return p.P99 }},
	}
}

// writePlot draws sweeps into an SVG file, with a column for each handler and a line for each language.
func writePlot(path string, sweeps [][]sweepPoint) error {
	const (
		panelWidth  = 11 * vg.Centimeter
		panelHeight = 9 * vg.Centimeter
		gap         = 4 * vg.Millimeter
	)
	var handlers []string
	columns := map[string][][]sweepPoint{}
	for _, points := range sweeps {
		handler := fmt.Sprintf("%s, %d ms", points[0].Shape, points[0].HandlerMS)
		if columns[handler] == nil {
			handlers = append(handlers, handler)
		}
		columns[handler] = append(columns[handler], points)
	}
	var plots [][]*plot.Plot
	for _, panel := range sweepPanels() {
		var row []*plot.Plot
		for _, handler := range handlers {
			p, err := panel.plot(handler, columns[handler])
			if err != nil {
				return err
			}
			row = append(row, p)
		}
		plots = append(plots, row)
	}

	tiles := draw.Tiles{Rows: len(plots), Cols: len(handlers), PadX: gap, PadY: gap, PadRight: gap}
	image := vgsvg.New(vg.Length(tiles.Cols)*panelWidth, vg.Length(tiles.Rows)*panelHeight)
	for i, row := range plot.Align(plots, tiles, draw.New(image)) {
		for j, canvas := range row {
			plots[i][j].Draw(canvas)
		}
	}
	var svg bytes.Buffer
	if _, err := image.WriteTo(&svg); err != nil {
		return err
	}
	return os.WriteFile(path, svg.Bytes(), 0o644)
}

func (panel sweepPanel) plot(title string, sweeps [][]sweepPoint) (*plot.Plot, error) {
	p := plot.New()
	p.Title.Text = title
	p.X.Label.Text = "offered load, × capacity"
	p.X.Min = 0
	p.Y.Label.Text = panel.label
	p.Y.Min = 0
	p.Y.Max = panel.top
	p.Add(plotter.NewGrid())
	for _, points := range sweeps {
		var xys plotter.XYs
		for _, point := range points {
			xys = append(xys, plotter.XY{X: point.Load, Y: panel.value(point)})
		}
		line, marks, err := plotter.NewLinePoints(xys)
		if err != nil {
			return nil, err
		}
		style := slices.Index(overloadLanguages(), points[0].Language)
		line.Color = plotutil.Color(style)
		marks.Color = plotutil.Color(style)
		marks.Shape = plotutil.Shape(style)
		p.Add(line, marks)
		p.Legend.Add(points[0].Language, line, marks)
	}
	return p, nil
}
