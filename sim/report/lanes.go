package report

import (
	"cmp"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/sim/scenario"
)

// This file has the parts of a report that only a Go test has: its assertion, and one lane per node.

// maxLaneLines is how many of a node's latest events the text has.
const maxLaneLines = 12

// assertion keeps the lines and the indentation of a message, which may be a diff or a stack.
func (s *textWriter) assertion(text string) {
	for line := range strings.Lines(strings.ReplaceAll(text, "\t", "    ")) {
		s.line("  " + strings.TrimRight(strings.Map(sanitizeRune, line), "\n"))
	}
}

func (s *textWriter) lanes(r *scenario.Result) {
	for _, lane := range r.Lanes {
		s.line("")
		s.painted(bold, OneLine(lane.Node))
		omitted := max(0, len(lane.Events)-maxLaneLines)
		if omitted > 0 {
			s.line("  … " + plural(omitted, "earlier event", "earlier events") + "; --html shows more")
		}
		for _, e := range eventRows(lane.Events[omitted:]) {
			s.wrapped("  "+right(e.Name, 15)+"  "+left(OneLine(e.Value), 11)+"  ", OneLine(e.Note))
		}
	}
}

// eventRows returns the time, the type and the text of each event.
func eventRows(events []scenario.NodeEvent) (rows []row) {
	for _, e := range events {
		when := clock(e.AtS)
		if clock(max(e.UntilS, e.AtS)) != when {
			when = decimals(e.AtS, 1) + " – " + clock(e.UntilS)
		}
		text := e.Text
		if e.Count > 1 {
			text = plural(e.Count, "call", "calls") + ", such as " + text
		}
		rows = append(rows, row{when, string(e.Type), text})
	}
	return rows
}

// Dimensions of a node's lane in pixels. It has one track per type of event.
const (
	trackHeight    = 13.0
	nodeLaneHeight = 5*trackHeight + 8
)

// nodeLanes is the plot of all nodes' events.
type nodeLanes struct {
	Height float64
	Frame  *frame
	Types  []scenario.EventType // in the order of the tracks
	Lanes  []nodeLane
}

type nodeLane struct {
	Node  string
	Top   float64
	Marks []mark
	Rows  []row
}

// mark is an event in the plot. It has a Label if there is room for one before the next mark of its track.
type mark struct {
	span
	Track  int
	Top    float64
	Label  string
	LabelX string // in percent
}

func (f *frame) nodeLanes(r *scenario.Result) *nodeLanes {
	if len(r.Lanes) == 0 {
		return nil
	}
	plot := &nodeLanes{Frame: f, Height: nodeLaneHeight * float64(len(r.Lanes))}
	plot.Types = []scenario.EventType{scenario.FaultEvent, scenario.MembershipEvent, scenario.OwnershipEvent, scenario.FailoverEvent, scenario.FailedCallEvent}
	for i, l := range r.Lanes {
		lane := nodeLane{Node: l.Node, Top: nodeLaneHeight * float64(i), Rows: eventRows(l.Events)}
		next := map[scenario.EventType]float64{} // the position of the following mark
		for k, e := range slices.Backward(l.Events) {
			text := lane.Rows[k]
			x := f.scale.at(e.AtS)
			m := mark{span: f.span(e.AtS, e.UntilS, text.Name+"\n"+text.Note), Track: slices.Index(plot.Types, e.Type), LabelX: px(100 * x / plotWidth)}
			m.Top = lane.Top + 4 + trackHeight*float64(m.Track)
			m.Label = fitLabel(text.Note, cmp.Or(next[e.Type], plotWidth)-x)
			next[e.Type] = x
			lane.Marks = append(lane.Marks, m)
		}
		plot.Lanes = append(plot.Lanes, lane)
	}
	return plot
}

// fitLabel shortens a text to a width in the units of plotWidth. It returns "" if too little would be left.
func fitLabel(text string, width float64) string {
	const (
		characterWidth = 6.5
		minCharacters  = 10
	)
	runes := []rune(text)
	switch room := int(width/characterWidth) - 1; {
	case len(runes) <= room:
		return text
	case room < minCharacters:
		return ""
	default:
		return string(runes[:room-1]) + "…"
	}
}
