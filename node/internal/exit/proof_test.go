package exit

import (
	"os"
	"strings"
	"testing"
	"time"
)

func TestTranscripts(t *testing.T) {
	text, err := os.ReadFile("testdata/transcripts.txt")
	if err != nil {
		t.Fatal(err)
	}
	var p proof
	var now time.Duration
	var attempts []time.Duration
	for i, line := range strings.Split(string(text), "\n") {
		event, want, _ := strings.Cut(line, "=>")
		words := strings.Fields(event)
		if len(words) == 0 || words[0] == "#" {
			continue
		}
		argument := strings.Join(words[1:], "")
		length, _ := time.ParseDuration(argument)
		attempt := func() time.Duration {
			if argument == "first" {
				return attempts[0]
			}
			return attempts[len(attempts)-1]
		}
		isNew := false
		switch words[0] {
		case "process":
			p, attempts = proof{}, nil
		case "wait":
			now += length
		case "closed":
			if p, isNew = p.closed(now, now+length); isNew || attempts == nil {
				attempts = append(attempts, p.expiry)
			}
		case "checked":
			p = p.checked(now, attempt())
		case "confirmed":
			p = p.confirmed(now, attempt())
		default:
			t.Fatalf("line %d: unknown event", i+1)
		}
		got := [...]string{presumedAlive: "alive", checking: "checking", proved: "proved"}[p.state(now)]
		if isNew {
			got += ", new attempt"
		}
		if got != strings.TrimSpace(want) {
			t.Errorf("line %d: %s; got %s", i+1, line, got)
		}
	}
}
