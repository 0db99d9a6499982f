package inspectcmd

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/node"
)

// tables returns the number of distinct routing tables. Several groups can share one table.
func (x *explanation) tables() int {
	seen := map[string]bool{}
	for _, g := range x.Groups {
		seen[g.Fingerprint] = true
	}
	return len(seen)
}

// heading summarizes in one line whether the members agree.
func (x *explanation) heading() string {
	total := len(x.Silent)
	for _, g := range x.Groups {
		total += len(g.Members)
	}
	if x.Agree && total == 1 {
		return "this member is alone: key " + render.Printable(x.Key)
	}
	if x.Agree {
		return fmt.Sprintf("all %s agree on key %s", render.Plural(total, "member", "members"), render.Printable(x.Key))
	}
	text := render.Plural(total, "member", "members") + ", " + render.Plural(x.tables(), "table", "different tables")
	if len(x.Groups) > x.tables() {
		text += fmt.Sprintf(", but %d membership views", len(x.Groups))
	}
	if n := x.unready(); n > 0 {
		text += fmt.Sprintf(", %d not ready", n)
	}
	return text + fmt.Sprintf(", %d without an answer: key %s", len(x.Silent), render.Printable(x.Key))
}

// Row limits that keep the output for a large cluster on one screen.
const (
	shownMembers  = 8 // members, if there is one group
	shownOfGroup  = 3 // members per group, if there are several
	shownGroups   = 3
	shownSilent   = 4
	unlimitedRows = math.MaxInt
)

// lines formats the explanation as text. If all is set, the row limits do not apply.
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
		lines = append(lines, "", "and "+render.Plural(more, "more group", "more groups"))
	}
	if len(x.Silent) > 0 {
		lines = append(lines, "")
	}
	for _, s := range x.Silent[:min(len(x.Silent), silent)] {
		lines = append(lines, fmt.Sprintf("no answer from %s: %s: %s", s.Node, s.Error.Code, render.OneLine(s.Error.Message)))
	}
	if more := len(x.Silent) - silent; more > 0 {
		lines = append(lines, fmt.Sprintf("and no answer from %s more", render.Thousands(more)))
	}
	return lines
}

// lines formats the group's routing table and up to limit of its members. If digest is set, it
// includes the membership digest.
func (g *viewGroup) lines(limit int, digest bool) []string {
	first := &g.Members[0]
	owners := make([]string, len(g.Owners))
	for i, o := range g.Owners {
		owners[i] = o.Name
		if o.Zone != "" {
			owners[i] += " (" + render.OneLine(o.Zone) + ")"
		}
	}
	owner, then := "none", "none"
	if len(owners) > 0 {
		owner = owners[0]
	}
	if len(owners) > 1 {
		then = strings.Join(owners[1:], ", ")
	}
	lines := []string{
		fmt.Sprintf("owner        %s", owner),
		fmt.Sprintf("then         %s", then),
		fmt.Sprintf("partition    %d of %s, slack %d‰", g.Partition, render.Thousands(int64(first.Partitions)), first.Slack),
		fmt.Sprintf("fingerprint  %s, of %s", g.Fingerprint, render.Plural(first.InTable, "owner", "owners")),
	}
	if digest {
		lines = append(lines, fmt.Sprintf("processes    %s, of %s", g.MembersDigest, render.Plural(first.Members, "live member", "live members")))
	}
	if c := first.LastChange; c != nil {
		lines = append(lines, fmt.Sprintf("last change  %s ago: %s", render.Age(first.AgeSeconds), changeText(c)))
	}
	t := render.NewTable("MEMBER", ">SEES", ">CHANGED", "NOTE")
	members := slices.Clone(g.Members)
	slices.SortStableFunc(members, func(a, b node.ExplainReply) int {
		return cmp.Compare(min(len(explainNote(&b)), 1), min(len(explainNote(&a)), 1))
	})
	for _, m := range members[:min(len(members), limit)] {
		changed := "never"
		if m.LastChange != nil {
			changed = render.Age(m.AgeSeconds) + " ago"
		}
		t.Add(m.Node, fmt.Sprint(m.Members), changed, explainNote(&m))
	}
	lines = append(lines, t.Lines()...)
	if more := len(members) - limit; more > 0 {
		lines = append(lines, fmt.Sprintf("and %s more", render.Thousands(more)))
	}
	return lines
}

// explainNote returns the NOTE column for a member: anything unusual about its view.
func explainNote(m *node.ExplainReply) string {
	var notes []string
	if !m.Ready {
		notes = append(notes, "not ready: "+render.OneLine(m.Why))
	}
	if m.Held {
		notes = append(notes, "calls wait for the handoff of the key")
	}
	for _, o := range m.Owners {
		if o.Passed {
			notes = append(notes, "skips "+o.Name+" (unreachable)")
		}
	}
	return strings.Join(notes, "; ")
}

// changeText describes a change of a table in a few words.
func changeText(c *node.TableChange) string {
	return fmt.Sprintf("%s; %s", whoChanged(c), render.Plural(c.Moved, "partition moved", "partitions moved"))
}

// whoChanged lists the members whose join, departure or update caused a table change.
func whoChanged(c *node.TableChange) string {
	var parts []string
	for _, p := range []struct {
		what  string
		names []string
	}{{"joined", c.Joined}, {"left", c.Left}, {"crashed", c.Crashed}, {"changed", c.Changed}} {
		if len(p.names) > 0 {
			const limit = 3
			parts = append(parts, render.Join(p.names, limit)+" "+p.what)
		}
	}
	return strings.Join(parts, ", ")
}
