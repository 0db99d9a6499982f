//go:build unix

package main

import (
	"bytes"
	"io"
	"slices"
)

// rangeTable collects named values over the rounds. The zero value is ready to use.
//
// Invariant: names holds the keys of values, in the order in which they were first added.
type rangeTable struct {
	names  []string
	values map[string][]float64
}

func (t *rangeTable) add(name string, value float64) {
	if t.values == nil {
		t.values = map[string][]float64{}
	}
	if _, ok := t.values[name]; !ok {
		t.names = append(t.names, name)
	}
	t.values[name] = append(t.values[name], value)
}

// write prints one line for each name, with the median, minimum and maximum of its values.
func (t *rangeTable) write(out io.Writer) error {
	lines := [][]string{{"", "median", "min", "max"}}
	for _, name := range t.names {
		values := t.values[name]
		lines = append(lines, []string{name, short(median(values)), short(slices.Min(values)), short(slices.Max(values))})
	}
	var b bytes.Buffer
	align(&b, lines)
	_, err := b.WriteTo(out)
	return err
}
