package benchkit

import (
	"bytes"
	"io"
	"slices"
)

// RangeTable collects named values over the rounds. The zero value is ready to use.
//
// Invariant: names holds the keys of values, in the order in which they were first added.
type RangeTable struct {
	names  []string
	values map[string][]float64
}

func (t *RangeTable) Add(name string, value float64) {
	if t.values == nil {
		t.values = map[string][]float64{}
	}
	if _, ok := t.values[name]; !ok {
		t.names = append(t.names, name)
	}
	t.values[name] = append(t.values[name], value)
}

// Write prints one line for each name, with the median, minimum and maximum of its values.
func (t *RangeTable) Write(out io.Writer) error {
	lines := [][]string{{"", "median", "min", "max"}}
	for _, name := range t.names {
		values := t.values[name]
		lines = append(lines, []string{name, Short(Median(values)), Short(slices.Min(values)), Short(slices.Max(values))})
	}
	var b bytes.Buffer
	Align(&b, lines)
	_, err := b.WriteTo(out)
	return err
}
