package handoff

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the right sides of the transcripts in testdata")

var (
	phaseNames   = []string{"absent", "creating", "importing", "open", "closing", "closed", "merging", "sending", "dropping"}
	outcomeNames = []string{"unknown", "unsent", "accepted", "refused"}

	localEvents = map[string]event{
		"timer": timerFired{}, "resumed": resumed{}, "drained": drained{}, "dropped": dropped{},
		"imported": imported{ok: true}, "import failed": imported{},
		"attempt unknown": sent{outcome: unknown}, "attempt unsent": sent{outcome: unsent},
	}
)

// TestTranscripts runs the machines of a few nodes with one partition through testdata/*.txt. A
// line has a node and its event, and after => the node's new phase and its actions. The events are:
//
//	view a,b owner=a             the members that are not declared dead, and the owner
//	gets copy#1 from a           a message that a has sent; it is lost unless a line delivers it
//	attempt unknown, unsent      an attempt at a transfer has failed, after or before it sent anything
//	drained, imported, import failed, dropped, timer, resumed
//
// "start a,b owner=a" begins a new run, in which the partition is open at its owner. To change a
// transcript, edit the left sides and run:
//
//	go test ./node/internal/handoff -run TestTranscripts -update
func TestTranscripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("no transcripts", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) { runTranscript(t, file) })
	}
}

func runTranscript(t *testing.T, file string) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var c *scriptedCluster
	lines := strings.Split(string(text), "\n")
	for i, line := range lines {
		left, want, _ := strings.Cut(line, "=>")
		switch words := strings.Fields(left); {
		case len(words) == 0 || words[0] == "#":
		case words[0] == "start":
			c = newScriptedCluster(parseView(words[1], words[2]))
		default:
			left = strings.Join(words, " ")
			got, ok := c.step(words)
			if !ok {
				t.Fatalf("%s:%d: %s: no such event, or the message was not sent", file, i+1, left)
			}
			if want = strings.TrimSpace(want); got != want && !*update {
				t.Fatalf("%s:%d: %s => %s, want %s", file, i+1, left, got, want)
			}
			lines[i] = fmt.Sprintf("%-28s => %s", left, got)
		}
	}
	if *update {
		if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func parseView(names, owner string) view {
	var members []Process
	for name := range strings.SplitSeq(names, ",") {
		members = append(members, Process{name, 1})
	}
	owner = strings.TrimPrefix(owner, "owner=")
	return newView(members, func(uint32) string { return owner })
}

// scriptedCluster has the machines of one run of a transcript.
type scriptedCluster struct {
	machines map[string]*machine
	sent     map[string]event // the latest message for each line that can deliver one
}

func newScriptedCluster(v view) *scriptedCluster {
	c := &scriptedCluster{map[string]*machine{}, map[string]event{}}
	for _, member := range v.members {
		c.machines[member.Name] = settledMachine(member, 1, v)
	}
	return c
}

// settledMachine returns a machine whose partitions are open if it owns them.
func settledMachine(self Process, partitions uint32, v view) *machine {
	m := newMachine(self, partitions)
	m.view = v
	for p := range partitions {
		if m.owns(p) {
			m.partitions[p] = partition{phase: open, verified: true}
		}
	}
	return m
}

// step runs the left side of a line, and returns the right side.
func (c *scriptedCluster) step(words []string) (result string, ok bool) {
	name := words[0]
	if c.machines[name] == nil {
		c.machines[name] = newMachine(Process{name, 1}, 1)
	}
	m, e := c.machines[name], cmp.Or(localEvents[strings.Join(words[1:], " ")], c.sent[strings.Join(words, " ")])
	if words[1] == "view" {
		e = viewChanged{parseView(words[2], words[3])}
	}
	var actions []string
	for _, a := range m.step(e) {
		actions = append(actions, c.perform(m.self, a))
	}
	result = phaseNames[m.partitions[0].phase]
	if m.partitions[0].inDoubt {
		result += ", in doubt"
	}
	return strings.TrimSuffix(result+": "+strings.Join(actions, "; "), ": "), e != nil
}

// perform records the message of an action, if it has one, and describes the action.
func (c *scriptedCluster) perform(self Process, a action) string {
	send := func(kind string, id uint64, to Process, e event) string {
		c.sent[fmt.Sprintf("%s gets %s#%d from %s", to.Name, kind, id, self.Name)] = e
		return fmt.Sprintf("%s#%d to %s", kind, id, to.Name)
	}
	switch a := a.(type) {
	case openGate:
		return "open gate"
	case closeGate:
		return "close gate"
	case importCopy:
		if a.id == 0 {
			return "create empty"
		} else if a.merge {
			return "merge from " + a.peer.Name
		}
		return "import from " + a.peer.Name
	case dropCopy:
		return "drop"
	case sendCopy:
		return send("copy", a.id, a.peer, copyReceived{transfer{self, a.partition, a.id}})
	case sendOutcome:
		return send(outcomeNames[a.outcome], a.id, a.peer, sent{a.partition, a.outcome})
	case sendQuery:
		text := send("query", a.round, a.to, queryReceived{self, a.query})
		if a.since != 0 {
			text += fmt.Sprintf(" since %d", a.since)
		}
		return text
	case sendAnswer:
		text := send("answer", a.round, a.to, answerReceived{self, a.answer})
		if len(a.blocked) > 0 {
			return text + " blocked"
		}
		return fmt.Sprintf("%s clock %d", text, a.clock)
	}
	return "set timer"
}

func TestDecisionsOfDepartedSendersAreBounded(t *testing.T) {
	self := Process{"a", 1}
	m := settledMachine(self, 1, parseView("a,b", "b"))
	m.step(copyReceived{transfer{Process{"b", 1}, 0, 1}})
	for boot := range uint64(2 * maxDeparted) {
		m.step(copyReceived{transfer{Process{"c", boot}, 0, 1}})
	}
	if len(m.decisions) != 1+maxDeparted || slices.Contains(m.departed, Process{"c", 0}) || m.decisions[Process{"b", 1}] == nil {
		t.Errorf("decisions are kept for %d senders, want the member and the latest %d others", len(m.decisions), maxDeparted)
	}
}
