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
	// maxEvents limits a lane. It keeps the first events, near the faults of a shrunk schedule, and the latest, near the failure.
	maxEvents = 2000
	omitted   = "… entries are omitted here; --logs has all of the log"
	// maxGap is the longest pause between two calls that share an event, in seconds.
	maxGap = 3
	// mergeWindow is the time within which consecutive ownership or membership events are merged, in seconds.
	mergeWindow = 0.5
)

// lanes collects the events of each node, of each dependency and of the log, by name.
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
	switch isCall := rec.Event == scenario.FailedCallEvent || rec.Event == scenario.FailoverEvent || rec.Event == scenario.HeldCallEvent; {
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
	if len(events) > maxEvents {
		events = slices.Delete(events, maxEvents/2, maxEvents/2+1)
		events[maxEvents/2] = groupedEvent{NodeEvent: scenario.NodeEvent{Type: scenario.LogEvent, AtS: events[maxEvents/2].AtS, Text: omitted}}
	}
	l[rec.Node] = append(events, event)
}

// withFaults returns the lanes of the nodes, the dependencies and the log, in that order. Each has the faults that concern it.
func (l lanes) withFaults(faults []scenario.FaultRecord) (all []scenario.Lane) {
	names := slices.Collect(maps.Keys(l))
	for _, f := range faults {
		if f.Dependency != "" && !slices.Contains(names, f.Dependency) {
			names = append(names, f.Dependency)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(rankOf(a), rankOf(b)), cmp.Compare(a, b)) })
	for _, node := range names {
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

func rankOf(lane string) int {
	switch {
	case scenario.IsNodeName(lane):
		return 0
	case lane != scenario.LogLane:
		return 1
	}
	return 2
}

// describeFor describes a fault as one node or dependency experiences it.
func describeFor(node string, f scenario.FaultRecord) (text string, concerns bool) {
	switch isTarget := slices.Contains(f.Nodes, node); {
	case f.Dependency == node:
		text = f.Do + " for " + strings.Join(f.Nodes, ", ")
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
