package engine

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
)

func TestRunTranscripts(t *testing.T) {
	text, err := os.ReadFile("testdata/runs.txt")
	if err != nil {
		t.Fatal(err)
	}
	var s script
	for i, line := range strings.Split(string(text), "\n") {
		input, want, _ := strings.Cut(line, "=> ")
		if words := strings.Fields(input); len(words) > 0 && words[0] != "#" {
			got := s.apply(words[0], words[1:])
			if before, after, cut := strings.Cut(want, "…"); got != want && (!cut || !strings.HasPrefix(got, before) || !strings.Contains(got, after)) {
				t.Errorf("runs.txt:%d: %s=> %s; want %s", i+1, input, got, want)
			}
		}
	}
}

// script drives a machine in the place of an execution.
type script struct {
	m       *machine
	now     instant
	journal []wf.Entry
	inbox   []item
}

func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

func (s *script) apply(verb string, args []string) string {
	var err error
	value, arrival := wf.Value{1}, item{Seq: int64(len(s.inbox) + 1), Arrived: s.now.store}
	switch verb {
	case "start":
		*s = script{journal: []wf.Entry{{Type: wf.EntryStart, ID: "seed"}}}
		s.replay()
	case "retry":
		s.journal = append(s.journal, wf.Entry{Type: wf.EntryRetry})
		return s.replay()
	case "replay":
		return s.replay()
	case "at":
		s.now.store = number(args[0])
	case "function":
		err = s.m.advanced(s.now, s.progress(args))
	case "attempt":
		out := map[string]*Outcome{"ok": {Value: value}, "large": {Value: make(wf.Value, maxValue+1)}}[args[1]]
		err = s.m.attempted(s.now, s.m.find(wf.Op(args[0])), 0, cmp.Or(out, &Outcome{Error: &wf.Failure{Status: int(number(args[1]))}}))
	case "signal":
		arrival.Name, arrival.Value = args[0], value
		s.inbox = append(s.inbox, arrival)
	case "reply":
		arrival.ID, arrival.Value = s.journal[number(args[0])].ID, value
		s.inbox = append(s.inbox, arrival)
	case "cancel":
		s.inbox = append(s.inbox, arrival)
	case "decide":
		if s.inbox = s.m.resolve(s.now, s.inbox); len(s.m.changes) == 0 {
			s.m.beginWaits(s.now)
		}
	default:
		return "unknown input"
	}
	out := s.commit()
	if err != nil {
		out = append(out, "pause: "+err.Error())
	}
	return strings.Join(out, ", ")
}

func (s *script) replay() string {
	var out []string
	s.m, out = replay(s.journal)
	for _, e := range s.m.events {
		if out = append(out, cmp.Or(string(e.Op), "input")); !e.Replay {
			out[len(out)-1] += " (latest)"
		}
	}
	return strings.Join(out, ", ")
}

func (s *script) progress(words []string) *Progress {
	p := &Progress{Consumed: len(s.m.events)}
	var c *Command
	for _, word := range words {
		switch name, value, _ := strings.Cut(word, "="); name {
		case "returns", "continues":
			p.End = &Outcome{Continue: name == "continues"}
		case "throws":
			p.End = &Outcome{Error: &wf.Failure{Status: 500}}
		case "consumed":
			p.Consumed = int(number(value))
		case "patch":
			p.Patches = append(p.Patches, value)
		case "timeout":
			c.Timeout = new(number(value))
		case "attempts":
			c.Attempts, c.Backoff = int(number(value)), 1000
		case "shield":
			c.Shield = true
		case "method":
			c.Target = &wf.Target{Method: value}
		case "child":
			c.Target = &wf.Target{Workflow: value}
		default:
			p.Commands = append(p.Commands, Command{Op: wf.Op(word)})
			c = &p.Commands[len(p.Commands)-1]
		}
	}
	return p
}

// commit moves the changes to the journal, and describes them.
func (s *script) commit() (out []string) {
	for _, c := range s.m.changes {
		text := strings.TrimSpace(cmp.Or(c.Type, "discard") + " " + string(c.Op))
		if c.Error != nil {
			text += fmt.Sprint(" ", c.Error.Status)
		} else if c.Value != nil {
			text += " ok"
		}
		if c.Due != 0 {
			text += fmt.Sprint(" until ", c.Due)
		} else if c.Target != nil {
			text += " to " + c.Target.Method + c.Target.Workflow
		}
		if out = append(out, text); c.Type != "" {
			s.journal = append(s.journal, c.Entry)
		}
	}
	s.m.changes = nil
	return out
}
