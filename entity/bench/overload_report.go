//go:build unix

package main

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"strconv"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// overloadReport is the result of one scenario on one cluster.
type overloadReport struct {
	Scenario string       `json:"scenario"`
	Title    string       `json:"title"` // the language, and in a sweep also the handler
	Sweep    []sweepPoint `json:"sweep,omitempty"`
	Findings []finding    `json:"findings"`
}

// finding is one measured value.
type finding struct {
	Name   string   `json:"name"`
	Value  float64  `json:"value"`
	AtMost *float64 `json:"at_most,omitempty"` // nil if it has no target
}

func observed(name string, value float64) finding { return finding{Name: name, Value: value} }

func atMost(name string, value, target float64) finding { return finding{name, value, &target} }

func verdictOf(met bool) string {
	if met {
		return "ok"
	}
	return "MISSED"
}

func (r overloadReport) write(out io.Writer) error {
	number := func(v float64) string { return strconv.FormatFloat(math.Round(10*v)/10, 'f', -1, 64) }
	var b bytes.Buffer
	fmt.Fprintf(&b, "\n%s: %s\n", r.Scenario, r.Title)
	if len(r.Sweep) > 0 {
		writeSweep(&b, r.Sweep)
	}
	var lines [][]string
	for _, f := range r.Findings {
		var target, verdict string
		if f.AtMost != nil {
			target = "≤ " + number(*f.AtMost)
			verdict = verdictOf(f.Value <= *f.AtMost)
		}
		lines = append(lines, []string{f.Name, number(f.Value), target, verdict})
	}
	benchkit.Align(&b, lines)
	_, err := b.WriteTo(out)
	return err
}
