package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/overview"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/report"
)

const topLong = `Shows a whole mesh in a terminal, live: members with their load, calls by method, and
what has happened lately. It is the console (docs/console.md) without a browser.

The node at --addr names the members, and each of them is asked what it does. CALLS/S
are the calls that a member's handlers serve, without the mesh's own. RUNNING are the
calls and streams that it serves now, with the mesh's own, such as those of top. The
members in trouble come first, then the busiest.

Ctrl-C ends it. With --once it prints one view after a second and ends, as it does when
the output is no terminal. With -o json it prints a line for each look, with everything
that /v1/mesh has.`

// topFrame is the size of a view that goes to no terminal.
const topFrame = 24

func newTop(a *app) *cobra.Command {
	var once bool
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Watch a whole mesh: members, load, calls, events",
		Long:  topLong,
		Example: `  meshnode top
  meshnode top --addr 10.0.0.7:7101 --once
  meshnode top --once -o json | jq '.methods[] | {name, p99: .served.p99_ms}'`,
		Args: noArgs,
		RunE: action(func(ctx context.Context, _ *cobra.Command, _ []string) error { return a.top(ctx, once) }),
	}
	a.anyAddrFlag(cmd)
	cmd.Flags().BoolVar(&once, "once", false, "print one view and end")
	a.outputFlag(cmd)
	return cmd
}

func (a *app) top(ctx context.Context, once bool) error {
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	once = once || !a.json() && !isTerminal(a.stdout)
	survey, screen := overview.New(overview.Config{Caller: c}), &canvas{out: a.stdout, coloured: colours(a.stdout)}
	for {
		began := time.Now()
		mesh, err := survey.Look(ctx)
		switch {
		case ctx.Err() != nil:
			return nil // interrupted by the user
		case err != nil:
			return err
		case once && !mesh.First:
			return a.topOnce(mesh)
		case !once && a.json():
			err = a.printJSONLine(mesh)
		case !once:
			columns, rows, _ := terminalSize(a.stdout)
			err = screen.draw(topLines(mesh, rows-1), columns, rows)
		}
		if err != nil {
			return err
		}
		select {
		case <-time.After(time.Until(began.Add(overview.Interval(len(mesh.Members))))):
		case <-ctx.Done():
			return nil
		}
	}
}

func (a *app) topOnce(mesh *overview.Mesh) error {
	if a.json() {
		return a.printJSON(mesh)
	}
	rows := topFrame - 1
	if _, high, ok := terminalSize(a.stdout); ok {
		rows = high - 1
	}
	var text []string
	for _, line := range topLines(mesh, rows) {
		text = append(text, line.text)
	}
	return a.printLines(text...)
}

// Rows of a view that are not for members: at most so many methods and events.
const (
	topMethods = 4
	topEvents  = 5
)

// topLines returns a view of at most so many rows. Members get what the rest leaves.
func topLines(m *overview.Mesh, rows int) []liveLine {
	lines := topSummary(m)
	methods := slices.DeleteFunc(overview.Busiest(m.Methods), func(m overview.Method) bool { return m.Own })
	tail := topCalls(methods[:min(len(methods), topMethods)])
	events := slices.Clone(m.Events[max(len(m.Events)-topEvents, 0):])
	slices.Reverse(events) // the latest first
	tail = append(tail, liveLine{})
	for _, e := range events {
		tail = append(tail, liveLine{e.At.Local().Format(time.TimeOnly) + "  " + report.OneLine(eventText(&e)), eventColour(e.Kind)})
	}
	lines = append(lines, topMembers(m, max(rows-len(lines)-len(tail), 2))...)
	lines = append(lines, tail...)
	return lines[:min(len(lines), max(rows, 1))]
}

func topSummary(m *overview.Mesh) []liveLine {
	live, agree := 0, "all agree"
	for i := range m.Members {
		if m.Members[i].Live() {
			live++
		}
	}
	if len(m.Silent) > 0 {
		agree = fmt.Sprintf("%d silent", len(m.Silent))
	} else if slices.ContainsFunc(m.Members, func(one overview.Member) bool { return one.Answered && one.Why != "" }) {
		agree = "not all are ready"
	} else if !m.Agree {
		agree = "their tables differ"
	}
	served, made := m.Total.Served, m.Total.Made
	timed := served
	if timed.P99 == 0 { // as inline handlers are
		timed = made
	}
	return append([]liveLine{
		{fmt.Sprintf("%s  %s, %s  %s", report.OneLine(m.Cluster), plural(live, "member", "members"), agree, m.At.Local().Format(time.TimeOnly)), bold},
		{text: fmt.Sprintf("%s calls/s  %s errors/s  p50 %s  p99 %s", perSecond(max(served.Calls, made.Calls)), perSecond(max(served.Errors, made.Errors)), millis(timed.P50), millis(timed.P99))},
	}, topApps(m)...)
}

// topApps returns a line about unhealthy apps, if there are any, and an empty line.
func topApps(m *overview.Mesh) []liveLine {
	down := slices.DeleteFunc(slices.Clone(m.Members), func(one overview.Member) bool { return !one.AppUnhealthy })
	if len(down) == 0 {
		return []liveLine{{}}
	}
	text := plural(len(down), "app is", "apps are") + " unhealthy. " + down[0].Name
	if app := down[0].App; app != nil {
		text += ": " + report.OneLine(app.Reason)
	}
	return []liveLine{{text, red}, {}}
}

// topMembers returns a table of members, of at most so many lines.
func topMembers(m *overview.Mesh, most int) []liveLine {
	members := slices.Clone(m.Members)
	slices.SortStableFunc(members, func(x, y overview.Member) int {
		if healthy := standing(&x) == standingHealthy; healthy != (standing(&y) == standingHealthy) {
			if healthy {
				return 1
			}
			return -1
		}
		return cmp.Compare(y.Calls, x.Calls)
	})
	shown, busiest := members, 0.0
	if len(members) > most-1 {
		shown = members[:max(most-2, 0)]
	}
	for i := range members {
		busiest = max(busiest, members[i].Calls)
	}
	t := newTable("MEMBER", "STATE", "ZONE", ">SHARE", ">RUNNING", ">CALLS/S", "")
	for i := range shown {
		one := &shown[i]
		load := 0.0
		if busiest > 0 {
			load = one.Calls / busiest
		}
		t.add(one.Name, standing(one), dash(shorten(report.OneLine(one.Zone), 16)), percent(one.Share), fmt.Sprint(one.Running), perSecond(one.Calls), bar(load, barWidth/4))
	}
	var lines []liveLine
	for i, text := range t.lines() {
		colour := dim
		if i > 0 {
			colour = stateColour(shown[i-1].State)
			if shown[i-1].AppUnhealthy {
				colour = red
			}
		}
		lines = append(lines, liveLine{text, colour})
	}
	if more := len(members) - len(shown); more > 0 {
		lines = append(lines, liveLine{fmt.Sprintf("… and %s more", thousands(more)), dim})
	}
	return lines
}

// standingHealthy is the standing of a member that owns keys and answers.
const standingHealthy = "serving"

// standing returns a member's condition in a word or two.
func standing(m *overview.Member) string {
	switch {
	case m.State != stateAlive:
		return m.State
	case !m.Answered:
		return "no answer"
	}
	return cmp.Or(servingText(&m.MemberInfo), m.State)
}

func topCalls(methods []overview.Method) []liveLine {
	t := newTable("METHOD", ">CALLS/S", ">ERRORS/S", ">P50", ">P99")
	for _, m := range methods {
		r := m.Served
		if r.Calls == 0 {
			r = m.Made
		}
		t.add(shorten(report.OneLine(m.Name), 34), perSecond(r.Calls), perSecond(r.Errors), millis(r.P50), millis(r.P99))
	}
	lines := []liveLine{{}}
	for i, text := range t.lines() {
		colour := dim
		if i > 0 {
			colour = ""
		}
		lines = append(lines, liveLine{text, colour})
	}
	return lines
}

// eventText describes an event in a line.
func eventText(e *overview.Event) string {
	switch e.Kind {
	case node.EventSuspected:
		return e.Member + " did not answer"
	case node.EventCrashed:
		return e.Member + " was found dead"
	case node.EventReturned:
		return e.Member + " is back"
	case node.EventTakeover:
		return fmt.Sprintf("%s served %s in the place of %s", e.By, plural(e.Count, "call", "calls"), e.Member)
	case node.EventMerged:
		return fmt.Sprintf("%s merged %s from %s, with %s", e.By, plural(e.Count, "partition", "partitions"), e.Member, plural(e.Conflicts, "conflict", "conflicts"))
	case node.EventMoved:
		if of := e.Change.Services; of != nil {
			return fmt.Sprintf("%s: %s", listed(of, 3), plural(e.Change.Owners, "owner", "owners"))
		}
		return plural(e.Change.Moved, "partition", "partitions") + " moved"
	}
	return e.Member + " " + e.Kind // joined, left
}

func eventColour(kind string) string {
	switch kind {
	case node.EventCrashed:
		return red
	case node.EventSuspected, node.EventTakeover, node.EventMerged:
		return yellow
	}
	return ""
}

// perSecond formats a rate with about three digits.
func perSecond(rate float64) string {
	switch {
	case rate == 0:
		return "0"
	case rate < 10:
		return fmt.Sprintf("%.2g", rate)
	}
	return thousands(int64(rate + 0.5))
}

// millis formats milliseconds. 0 means that nothing was timed.
func millis(ms float64) string {
	if ms == 0 {
		return "-"
	}
	return brief(time.Duration(ms * float64(time.Millisecond)))
}
