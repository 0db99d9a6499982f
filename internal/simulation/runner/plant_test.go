//go:build long

package runner

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/scenario"
)

const eventful = `
name: eventful
nodes: 8
profile: local
duration: 40s
workload:
  rate: 400
  writes: 0.5
  work: 5ms
timeline:
  - {at: 3s, do: crash, nodes: 2, for: 6s}
  - {at: 12s, do: partition, nodes: 1/4, for: 3s}
  - {at: 20s, do: pause, nodes: 4, for: 1s}
  - {at: 22s, do: crash, nodes: last}
  - {at: 24s, do: unreachable, for: 14s}
`

// plantedBreaks checks that each bug breaks its invariant.
func plantedBreaks(t *testing.T, bugs map[string]string) {
	for bug, invariant := range bugs {
		t.Run("bug="+bug, func(t *testing.T) {
			s, err := scenario.Parse(strings.NewReader(eventful))
			if err != nil {
				t.Fatal(err)
			}
			if bug != "" {
				s.Plant = []string{bug}
			}
			broken := violationsOf(t, s, invariant)
			if !slices.ContainsFunc(broken, func(b scenario.Violation) bool { return b.Invariant == invariant }) && bug != "" {
				t.Errorf("%s did not break", invariant)
			}
			if bug == "" && len(broken) > 0 {
				t.Errorf("something broke without a bug: %+v", broken)
			}
		})
	}
}

// TestPlantedInScript checks planted bugs that show only after a certain course of events. Without
// the bug, nothing breaks.
func TestPlantedInScript(t *testing.T) {
	for bug, test := range map[string]struct{ broken, script string }{
		// The last node is frozen and cut off while another one leaves and gossip forgets it.
		"forget-left": {invNoResurrection, `
duration: 70s
timeline:
  - {at: 1s, do: pause, nodes: last, for: 50s}
  - {at: 1s, do: isolate, nodes: last, for: 49s}
  - {at: 15s, do: stop, nodes: 3}
expect: {converge: 10s}
`},
		"trust-gossip": {invBlocked, `
duration: 14s
timeline:
  - {at: 1s, do: link, nodes: 1, to: 2, link: {no-tcp: true}, for: 12s}
`},
		"one-table": {invServed, `
duration: 3s
services: {cart: 0-2, chat: 2-4}
workload: {rate: 100}
`},
		// The partition lasts until gossip no longer tries to reach the other side.
		"heal-rarely": {invExpect, `
duration: 70s
timeline:
  - {at: 1s, do: partition, nodes: 1/2, for: 40s}
expect: {heal: 4s, converge: 80s}
`},
	} {
		for _, plant := range [][]string{nil, {bug}} {
			s, err := scenario.Parse(strings.NewReader("name: planted\nnodes: 5\nprofile: local\n" + test.script))
			if err != nil {
				t.Fatal(err)
			}
			s.Plant = plant
			broken := violationsOf(t, s, test.broken)
			if held := len(broken) == 0; held != (plant == nil) || !held && broken[0].Invariant != test.broken {
				t.Errorf("with %v, broken: %+v; %s is to break only with %s", plant, broken, test.broken, bug)
			}
		}
	}
}

// violationsOf runs a scenario and returns what broke. The course of events is random, so a
// scenario with a planted bug runs with up to ten seeds until the bug breaks the invariant.
func violationsOf(t *testing.T, s *scenario.Scenario, invariant string) (broken []scenario.Violation) {
	tries := 1
	if len(s.Plant) > 0 {
		tries = 10
	}
	for seed := range tries {
		s.Seed = uint64(seed + 1)
		r, err := Run(s, Options{})
		if err != nil {
			t.Fatal(err)
		}
		broken = r.Broken
		for _, b := range broken {
			t.Logf("%v, seed %d: %s at %.3f (%d times): %s", s.Plant, s.Seed, b.Invariant, b.AtS, b.Count, b.Detail)
			if b.Invariant == invariant {
				return broken
			}
		}
	}
	return broken
}

// TestPlantedUnreachable checks that tables flap if a node that no other node can reach is
// admitted.
func TestPlantedUnreachable(t *testing.T) {
	s, err := scenario.Shipped("unreachable-address")
	if err != nil {
		t.Fatal(err)
	}
	s.Plant = []string{"let-in-unreachable"}
	r, err := Run(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]int{}
	for _, b := range r.Broken {
		found[b.Invariant] = b.Count
		t.Logf("%s at %.3f (%d times): %s", b.Invariant, b.AtS, b.Count, b.Detail)
	}
	if found[invReach] == 0 || found[invFlapping] < 5 {
		t.Errorf("broken: %v; want %s, and %s again and again", found, invReach, invFlapping)
	}
}

// TestPlantedFoundAlone checks the bug of a node that founds a cluster as soon as it has only
// itself to ask, and so serves alone.
func TestPlantedFoundAlone(t *testing.T) {
	for name, want := range map[string]string{"first-restarts": invFirstTable, "self-seed": invAgreement} {
		s, err := scenario.Shipped(name)
		if err != nil {
			t.Fatal(err)
		}
		s.Plant = []string{"found-alone"}
		s.Duration, s.Timeline = scenario.Duration(30*time.Second), s.Timeline[:1]
		r, err := Run(s, Options{StopOnViolation: name == "self-seed"})
		if err != nil {
			t.Fatal(err)
		}
		found := map[string]bool{}
		for _, b := range r.Broken {
			found[b.Invariant] = true
			t.Logf("%s: %s at %.3f (%d times): %s", name, b.Invariant, b.AtS, b.Count, b.Detail)
		}
		if !found[want] {
			t.Errorf("%s: %s did not break", name, want)
		}
	}
}

// TestViolationWhileJoining checks that an invariant that breaks while the nodes join fails the run
// like one that breaks later. So do nodes that never join. Seed 14 has a client that finds no node,
// and seed 15 two nodes that serve all keys.
func TestViolationWhileJoining(t *testing.T) {
	for seed, want := range map[uint64]string{14: invAgreement, 15: invFirstTable} {
		s := scenario.Random(seed)
		s.Plant = []string{"found-alone"}
		r, err := Run(s, Options{StopOnViolation: true})
		if err != nil {
			t.Errorf("seed %d: %v", seed, err)
		} else if len(r.Broken) == 0 || r.Broken[0].Invariant != want {
			t.Errorf("seed %d: %+v, want %s", seed, r.Broken, want)
		}
	}
}
