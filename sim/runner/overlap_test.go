package runner

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/sim/scenario"
)

// processEvents runs a scenario, in which all invariants must hold, and returns what happened to
// the process of one node during the script. Each event has the time since all nodes had joined, in
// seconds.
func processEvents(t *testing.T, text, node string) string {
	t.Helper()
	s, err := scenario.Parse(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	var trace bytes.Buffer
	r, err := Run(s, Options{Trace: &trace})
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range r.Broken {
		t.Errorf("%s at %.3f (%d times): %s", b.Invariant, b.AtS, b.Count, b.Detail)
	}
	var events []string
	var joined time.Duration
	for line := range strings.Lines(trace.String()) {
		f := strings.Fields(line)
		at, _ := time.ParseDuration(f[0] + "s")
		switch {
		case f[1] == "joined":
			joined = at
		case joined == 0 || at-joined >= s.Duration.D() || len(f) < 3 || f[2] != node:
		case f[1] == "host":
			events = append(events, fmt.Sprintf("%.0f %s", (at-joined).Seconds(), f[3]))
		case f[1] == "left":
			events = append(events, fmt.Sprintf("%.0f left", (at-joined).Seconds()))
		}
	}
	return strings.Join(events, ", ")
}

// A process that is killed during a graceful leave does not count as having left, nor does its
// successor. In-flight calls delay the leave by three seconds.
func TestKilledWhileLeaving(t *testing.T) {
	const leaver = `
name: leaver
nodes: 6
profile: local
duration: 12s
partitions: 256
workload: {rate: 20, work: 3s, timeout: 5s}
timeline:
  - {at: 2s, do: stop, nodes: 5, for: 4s}
  - {at: 3s, nodes: 5, do: %s}
`
	for do, want := range map[string]string{
		"move":               "3 kill, 3 boot",
		"restart":            "3 kill, 3 boot",
		"crash, for: 1s":     "3 kill, 6 boot",
		"power-off, for: 5s": "3 power, 8 boot",
		"stop, for: 5s":      "5 kill, 5 left, 8 boot",
	} {
		t.Run(do, func(t *testing.T) {
			if got := processEvents(t, fmt.Sprintf(leaver, do), "n005"); got != want {
				t.Errorf("%s; want %s", got, want)
			}
		})
	}
}

// Reverting a fault does not revert an overlapping fault with the same effect.
func TestOverlappingFaults(t *testing.T) {
	const script = `
name: overlap
nodes: 4
profile: local
duration: 12s
partitions: 256
workload: {rate: 10}
timeline:
`
	for name, test := range map[string]struct{ timeline, want string }{
		"the second lasts longer": {`
  - {at: 1s, do: pause, nodes: 2, for: 2s}
  - {at: 2s, do: pause, nodes: 2, for: 4s}`, "1 pause, 6 resume"},
		"the first lasts longer": {`
  - {at: 1s, do: crash, nodes: 2, for: 7s}
  - {at: 2s, do: stop, nodes: 2, for: 2s}`, "1 kill, 8 boot"},
		"one is for good": {`
  - {at: 1s, do: crash, nodes: 2, for: 2s}
  - {at: 2s, do: power-off, nodes: 2}`, "1 kill"},
		"a restart ends both": {`
  - {at: 1s, do: crash, nodes: 2}
  - {at: 2s, do: power-off, nodes: 2, for: 5s}
  - {at: 3s, do: restart, nodes: 2}
  - {at: 4s, do: crash, nodes: 2, for: 1s}`, "1 kill, 3 boot, 4 kill, 5 boot"},
		"a restart ends a pause": {`
  - {at: 1s, do: pause, nodes: 2, for: 7s}
  - {at: 2s, do: restart, nodes: 2}
  - {at: 3s, do: pause, nodes: 2, for: 1s}`, "1 pause, 2 kill, 2 resume, 2 boot, 3 pause, 4 resume"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := processEvents(t, script+test.timeline, "n002"); got != test.want {
				t.Errorf("%s; want %s", got, test.want)
			}
		})
	}
}

// A duplicate takes the name of a paused node and exits. A third node, also paused, gossips that
// death late. Removing the original then is not a false positive.
func TestReplacedWhilePaused(t *testing.T) {
	const script = `
name: replaced
seed: 60015
nodes: 3
profile: local
duration: 15s
partitions: 1024
timeline:
  - {at: 1752ms, do: pause, nodes: 1, for: 7916ms}
  - {at: 6697ms, do: impostor, nodes: 1}
  - {at: 7350ms, do: pause, nodes: 0, for: 5087ms}
expect: {false-positives: 0}
`
	if got, want := processEvents(t, script, "n001"), "2 pause, 10 resume"; got != want {
		t.Errorf("%s; want %s", got, want)
	}
}

// TestNameOfLeaverIsTaken checks that another process may have the name of one that has left.
func TestNameOfLeaverIsTaken(t *testing.T) {
	const script = `
name: successor
seed: 200013
nodes: 4
duration: 12s
partitions: 1024
join: name
timeline:
  - {at: 1400ms, do: stop, nodes: 1, for: 8485ms}
  - {at: 2495ms, do: impostor, nodes: 1}
`
	if got, want := processEvents(t, script, "n001"), "2 kill, 2 left, 10 boot"; got != want {
		t.Errorf("%s; want %s", got, want)
	}
}

// A link fault does not affect nodes that are added later.
func TestAddedWhileBlocked(t *testing.T) {
	const script = `
name: added
nodes: 4
profile: local
duration: 16s
partitions: 256
timeline:
  - {at: 1s, do: link, nodes: 1, link: {no-tcp: true}, for: 14s}
  - {at: 2s, do: add, count: 1}
`
	if got, want := processEvents(t, script, "n004"), "2 boot"; got != want {
		t.Errorf("%s; want %s", got, want)
	}
}
