package gotest

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/sim/internal/record"
	"github.com/meshnode/meshnode/sim/scenario"
)

const (
	// maxEvents limits a lane. It keeps the latest events, which are closest to a failure.
	maxEvents = 2000
	// maxGap is the longest pause between two calls that share an event, in seconds.
	maxGap = 3
	// mergeWindow is the time within which consecutive ownership or membership events are merged, in seconds.
	mergeWindow = 0.5
)

// lanes collects the events of each node, by its name.
type lanes map[string][]groupedEvent

type groupedEvent struct {
	scenario.NodeEvent
	group string // see record.Record.Group
}

func (l lanes) add(rec record.Record) {
	events := l[rec.Node]
	event := groupedEvent{scenario.NodeEvent{Type: rec.Event, AtS: rec.AtS, Text: rec.Text}, rec.Group}
	i := len(events) - 1
	for i >= 0 && (events[i].Type != rec.Event || events[i].group != rec.Group) {
		i--
	}
	follows := func(within float64) bool { return i >= 0 && rec.AtS-max(events[i].AtS, events[i].UntilS) <= within }
	switch isCall := rec.Event == scenario.FailedCallEvent || rec.Event == scenario.FailoverEvent; {
	case isCall && follows(maxGap):
		events[i].UntilS = rec.AtS
		events[i].Count++
		return
	case isCall:
		event.Count = 1
	case rec.Event == scenario.OwnershipEvent && follows(mergeWindow):
		events = slices.Delete(events, i, i+1)
	case rec.Event == scenario.MembershipEvent && follows(mergeWindow) && len(events[i].Text) < 200:
		events[i].Text += "; " + rec.Text
		return
	}
	l[rec.Node] = append(events[max(0, len(events)-maxEvents):], event)
}

// withFaults returns the lanes in the order of their nodes, each with the faults that concern its node.
func (l lanes) withFaults(faults []scenario.FaultRecord) (all []scenario.Lane) {
	for _, node := range slices.Sorted(maps.Keys(l)) {
		lane := scenario.Lane{Node: node}
		for _, f := range faults {
			if text, concerns := describeFor(node, f); concerns {
				lane.Events = append(lane.Events, scenario.NodeEvent{Type: scenario.FaultEvent, AtS: f.AtS, UntilS: f.UntilS, Text: text})
			}
		}
		for _, e := range l[node] {
			lane.Events = append(lane.Events, e.NodeEvent)
		}
		slices.SortStableFunc(lane.Events, func(a, b scenario.NodeEvent) int { return cmp.Compare(a.AtS, b.AtS) })
		all = append(all, lane)
	}
	return all
}

// describeFor describes a fault as one node experiences it.
func describeFor(node string, f scenario.FaultRecord) (text string, concerns bool) {
	switch isTarget := slices.Contains(f.Nodes, node); {
	case isTarget && f.Do == "partition":
		text = "partition from " + strings.Join(f.To, ", ")
	case isTarget && len(f.To) > 0:
		text = f.Do + " towards " + strings.Join(f.To, ", ")
	case isTarget:
		text = f.Do
	case slices.Contains(f.To, node):
		text = f.Do + " from " + strings.Join(f.Nodes, ", ")
	default:
		return "", false
	}
	if f.Detail != "" {
		text += ": " + f.Detail
	}
	return text, true
}
