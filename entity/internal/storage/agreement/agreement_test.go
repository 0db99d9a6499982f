package agreement

import (
	"strings"
	"testing"
)

// Each step of a transcript lists what the other members announce, such as "a1 b2", and the node's
// reaction. Its own value is 1, and 0 is an objection.
func TestTranscripts(t *testing.T) {
	for name, steps := range map[string][]string{
		"first member":                     {"=serves", "a1=serves"},
		"joins those that agree":           {"a1 b1=serves"},
		"joins those that disagree":        {"a2 b2=waits"},
		"does not outlive the others":      {"a2 b2=waits", "a2=waits", "=waits", "c1=waits"},
		"the others adopt its value":       {"a2 b2=waits", "a1 b2=waits", "a1=serves"},
		"meets a smaller side":             {"a1=serves", "a1 b2=refuses", "a1=serves"},
		"meets an equal side":              {"=serves", "a2=refuses", "=serves"},
		"meets a larger side":              {"=serves", "a2 b2=refuses", "=refuses"},
		"joins while two sides disagree":   {"a1 b1 c2=waits", "a1 b1=serves"},
		"one member objects":               {"=serves", "a0=serves"},
		"most members object":              {"=serves", "a0 b0=refuses", "=refuses", "a1=serves"},
		"a minority objects":               {"a1=serves", "a1 b0 c0=serves"},
		"objects alone to one":             {"a2=waits", "=waits"},
		"objects with another":             {"a2=waits", "a2 b0=waits", "b0=serves"},
		"new members outnumber the gone":   {"a2 b2=waits", "c1=waits", "c1 d1=serves"},
		"larger side leaves one at a time": {"=serves", "a2 b2=refuses", "a2=refuses", "=refuses"},
	} {
		var s Setting
		for i, step := range steps {
			members, want, _ := strings.Cut(step, "=")
			others := make(map[string]uint64)
			for member := range strings.FieldsSeq(members) {
				others[member[:1]] = uint64(member[1] - '0')
			}
			s.Observe(1, others)
			got := map[[2]bool]string{{true, false}: "serves", {true, true}: "refuses", {false, true}: "waits"}[[2]bool{s.Announced, len(s.Conflicts) > 0}]
			if got != want {
				t.Errorf("%s, step %d: it %s; want: it %s", name, i, got, want)
			}
		}
	}
}

func TestDescribeNamesEachSide(t *testing.T) {
	s := Setting{Conflicts: map[string]uint64{"a": 1, "b": 1, "c": 1, "d": 1, "e": 1, "f": 2}}
	if got, want := s.Describe(func(v uint64) string { return strings.Repeat("x", int(v)) }), "x on a, b, c and 2 more, and xx on f"; got != want {
		t.Errorf("got %q; want %q", got, want)
	}
}
