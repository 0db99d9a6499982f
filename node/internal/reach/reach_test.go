package reach

import (
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

const ownBoot, otherBoot = 1, 2

var probes = map[string]Probe{
	"answered": {Outcome: Answered, Boot: ownBoot}, "answered-by-relay": {Outcome: AnsweredByRelay, Boot: ownBoot},
	"rejected": {Outcome: Answered}, "replaced": {Outcome: Answered, Boot: otherBoot},
	"silent": {Outcome: Silent}, "send-only": {Outcome: SendOnly}, "dropped": {Outcome: Dropped}, "refused": {Outcome: Refused},
}

// transcript is one peer of testdata/transcripts.txt.
type transcript struct {
	machine Machine
	paths   Paths
}

func (tr *transcript) apply(t *testing.T, event string, args []string) {
	switch event {
	case "peer":
		*tr = transcript{New(ownBoot), Paths{Silence: math.MaxInt64 / 2, RoundTrip: duration(t, args[0])}}
	case "paths":
		tr.paths.Direct = slices.Contains(args, "direct")
		tr.paths.Relayed = slices.Contains(args, "relayed")
		tr.paths.Failed = slices.Contains(args, "failed")
	case "probe":
		probe := probes[args[0]]
		probe.Ended = tr.paths.Now
		tr.machine = tr.machine.Probed(probe)
	case "pings":
		tr.machine = tr.machine.Pinged(Pings{Answered: args[0] == "answered", Ended: tr.paths.Now})
	case "confirmed":
		tr.machine = tr.machine.Confirmed(tr.paths)
	case "refuted":
		tr.machine = tr.machine.Refuted()
	case "frame":
		tr.paths.Silence = 0
	case "wait":
		tr.paths.Now += duration(t, args[0])
		tr.paths.Silence += duration(t, args[0])
	default:
		t.Fatalf("unknown event %q", event)
	}
}

func duration(t *testing.T, text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestTranscripts(t *testing.T) {
	text, err := os.ReadFile("testdata/transcripts.txt")
	if err != nil {
		t.Fatal(err)
	}
	var tr transcript
	for i, line := range strings.Split(string(text), "\n") {
		event, want, _ := strings.Cut(line, "=>")
		words := strings.Fields(event)
		if len(words) == 0 || words[0] == "#" {
			continue
		}
		tr.apply(t, words[0], words[1:])
		got := tr.machine.State(tr.paths).String()
		if tr.machine.IsFresh(tr.paths) {
			got += ", fresh"
		}
		if tr.machine.HasExited(tr.paths.Now) {
			got += ", proved"
		}
		if got != strings.TrimSpace(want) {
			t.Errorf("line %d: %s; got %s", i+1, line, got)
		}
	}
}
