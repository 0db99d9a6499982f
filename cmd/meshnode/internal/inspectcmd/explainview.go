package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/report"
)

// tables returns the number of different tables. There may be more groups than tables.
func (x *explanation) tables() int {
	seen := map[string]bool{}
	for _, g := range x.Groups {
		seen[g.Fingerprint] = true
	}
	return len(seen)
}

// heading says in one line whether the members agree, and if not, why.
func (x *explanation) heading() string {
	total := len(x.Silent)
	for _, g := range x.Groups {
		total += len(g.Members)
	}
	if x.Agree && total == 1 {
		return "this member is alone: key " + printable(x.Key)
	}
	if x.Agree {
		return fmt.Sprintf("all %s agree on key %s", plural(total, "member", "members"), printable(x.Key))
	}
	text := plural(total, "member", "members") + ", " + plural(x.tables(), "table", "different tables")
	if len(x.Groups) > x.tables() {
		text += fmt.Sprintf(", but %d views of who is alive", len(x.Groups))
	}
	if n := x.unready(); n > 0 {
		text += fmt.Sprintf(", %d not ready", n)
	}
	return text + fmt.Sprintf(", %d without an answer: key %s", len(x.Silent), printable(x.Key))
}

// How much is shown when there are many members, so that it fits on a screen.
const (
	shownMembers  = 8 // if all have the same table
	shownOfGroup  = 3 // of each group, if there are several
	shownGroups   = 3
	shownSilent   = 4
	unlimitedRows = math.MaxInt
)

// lines returns the explanation as text. With all, it shows every member.
func (x *explanation) lines(all bool) (lines []string) {
	groups, members, silent := shownGroups, shownOfGroup, shownSilent
	if len(x.Groups) == 1 {
		members = shownMembers
	}
	if all {
		groups, members, silent = unlimitedRows, unlimitedRows, unlimitedRows
	}
	lines = append(lines, x.heading())
	moreViews := len(x.Groups) > x.tables()
	for _, g := range x.Groups[:min(len(x.Groups), groups)] {
		lines = append(lines, "")
		lines = append(lines, g.lines(members, moreViews)...)
	}
	if more := len(x.Groups) - groups; more > 0 {
		lines = append(lines, "", "and "+plural(more, "more group", "more groups"))
	}
	if len(x.Silent) > 0 {
		lines = append(lines, "")
	}
	for _, s := range x.Silent[:min(len(x.Silent), silent)] {
		lines = append(lines, fmt.Sprintf("no answer from %s: %s: %s", s.Node, s.Error.Code, report.OneLine(s.Error.Message)))
	}
	if more := len(x.Silent) - silent; more > 0 {
		lines = append(lines, fmt.Sprintf("and none from %s more", thousands(more)))
	}
	return lines
}

// lines describes a group's table and up to most of its members. With digest, it also shows the
// digest of the processes.
func (g *viewGroup) lines(most int, digest bool) []string {
	first := &g.Members[0]
	owners := make([]string, len(g.Owners))
	for i, o := range g.Owners {
		owners[i] = o.Name
		if o.Zone != "" {
			owners[i] += " (" + report.OneLine(o.Zone) + ")"
		}
	}
	owner, then := "nobody", "nobody"
	if len(owners) > 0 {
		owner = owners[0]
	}
	if len(owners) > 1 {
		then = strings.Join(owners[1:], ", ")
	}
	lines := []string{
		fmt.Sprintf("owner        %s", owner),
		fmt.Sprintf("then         %s", then),
		fmt.Sprintf("partition    %d of %s, slack %d‰", g.Partition, thousands(int64(first.Partitions)), first.Slack),
		fmt.Sprintf("fingerprint  %s, of %s", g.Fingerprint, plural(first.InTable, "owner", "owners")),
	}
	if digest {
		lines = append(lines, fmt.Sprintf("processes    %s, of %s", g.MembersDigest, plural(first.Members, "live member", "live members")))
	}
	if c := first.LastChange; c != nil {
		lines = append(lines, fmt.Sprintf("last change  %s ago: %s", age(first.AgeSeconds), changeText(c)))
	}
	t := newTable("MEMBER", ">SEES", ">CHANGED", "NOTE")
	members := slices.Clone(g.Members)
	slices.SortStableFunc(members, func(a, b node.ExplainReply) int {
		return cmp.Compare(min(len(explainNote(&b)), 1), min(len(explainNote(&a)), 1))
	})
	for _, m := range members[:min(len(members), most)] {
		changed := "never"
		if m.LastChange != nil {
			changed = age(m.AgeSeconds) + " ago"
		}
		t.add(m.Node, fmt.Sprint(m.Members), changed, explainNote(&m))
	}
	lines = append(lines, t.lines()...)
	if more := len(members) - most; more > 0 {
		lines = append(lines, fmt.Sprintf("and %s more", thousands(more)))
	}
	return lines
}

// explainNote returns what is unusual about one member's view.
func explainNote(m *node.ExplainReply) string {
	var notes []string
	if !m.Ready {
		notes = append(notes, "not ready: "+report.OneLine(m.Why))
	}
	if m.Held {
		notes = append(notes, "calls wait for the handoff of the key")
	}
	for _, o := range m.Owners {
		if o.Passed {
			notes = append(notes, "goes past "+o.Name+", which it could not reach")
		}
	}
	return strings.Join(notes, "; ")
}

// changeText describes a change of a table in a few words.
func changeText(c *node.TableChange) string {
	return fmt.Sprintf("%s; %s", whoChanged(c), plural(c.Moved, "partition moved", "partitions moved"))
}

// whoChanged lists the members that a change is about.
func whoChanged(c *node.TableChange) string {
	var parts []string
	for _, p := range []struct {
		what  string
		names []string
	}{{"joined", c.Joined}, {"left", c.Left}, {"crashed", c.Crashed}, {"changed", c.Changed}} {
		if len(p.names) > 0 {
			const most = 3
			parts = append(parts, listed(p.names, most)+" "+p.what)
		}
	}
	return strings.Join(parts, ", ")
}
