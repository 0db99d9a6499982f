package runtime

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestCallTranscripts(t *testing.T) {
	text, err := os.ReadFile("testdata/calls.txt")
	if err != nil {
		t.Fatal(err)
	}
	steps := []string{"look up", "take turn", "commit", "back off", "check rerun", "reply", "redirect", "abort", "give up"}
	var m machine
	for i, line := range strings.Split(string(text), "\n") {
		report, want, ok := strings.Cut(strings.TrimSpace(line), "=> ")
		if !ok {
			continue
		}
		next := m.apply(strings.Fields(report))
		got := steps[next]
		if next == commit && m.record {
			got += " and record"
		}
		if got != want {
			t.Errorf("calls.txt:%d: %s=> %s; want %s", i+1, report, got, want)
		}
	}
}

func (m *machine) apply(words []string) step {
	has := func(word string) bool { return slices.Contains(words, word) }
	if r := slices.IndexFunc([]string{"changed", "unchanged", "failed-for-good", "failed-for-now"}, has); r >= 0 {
		return m.ran(result(r))
	}
	switch words[0] {
	case "call":
		*m = machine{message: has("message"), oneWay: has("one-way"), explicit: has("explicit"), idempotent: has("idempotent"), retry: has("retry")}
		return m.start()
	case "found", "not-found":
		return m.lookedUp(has("found"))
	case "invalid":
		return m.revised(failedTransiently)
	case "checked":
		return m.rerunChecked(obstacles{has("streamed"), has("expired"), has("foreign"), has("failover")})
	}
	return map[string]func() step{"committed": m.committed, "lost": m.lost, "rolled-back": m.rolledBack, "backed-off": m.backedOff}[words[0]]()
}
