//go:build long

package runner

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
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

// The mutants in tests/mutants use these scripts to show that the invariants can break.
func TestInvariantsHold(t *testing.T) {
	const small = "name: small\nnodes: 5\nprofile: local"
	for name, script := range map[string]string{
		"eventful": eventful,
		// The last node is frozen and cut off while another one leaves and gossip forgets it.
		"missed-leave": small + `
duration: 70s
timeline:
  - {at: 1s, do: pause, nodes: last, for: 50s}
  - {at: 1s, do: isolate, nodes: last, for: 49s}
  - {at: 15s, do: stop, nodes: 3}
expect: {converge: 10s}
`,
		"blocked-tcp": small + `
duration: 14s
timeline:
  - {at: 1s, do: link, nodes: 1, to: 2, link: {no-tcp: true}, for: 12s}
`,
		"two-services": small + `
duration: 3s
services: {cart: 0-2, chat: 2-4}
workload: {rate: 100}
`,
		// The partition lasts until gossip no longer tries to reach the other side.
		"long-partition": small + `
duration: 70s
timeline:
  - {at: 1s, do: partition, nodes: 1/2, for: 40s}
expect: {heal: 4s, converge: 80s}
`,
	} {
		t.Run(name, func(t *testing.T) {
			for seed := uint64(1); seed <= 3; seed++ {
				for _, b := range runScript(t, script, seed, Options{}).Broken {
					t.Errorf("seed %d: %s at %.3f (%d times): %s", seed, b.Invariant, b.AtS, b.Count, b.Detail)
				}
			}
		})
	}
}

// Nodes that never join are a violation, not a failure to run the scenario.
func TestViolationWhileJoining(t *testing.T) {
	const script = "name: apart\nnodes: 2\nduration: 1s\nlink: {no-tcp: true}"
	r := runScript(t, script, 1, Options{StopOnViolation: true})
	if len(r.Broken) == 0 || r.Broken[0].Invariant != invAgreement {
		t.Errorf("broken: %+v, want %s", r.Broken, invAgreement)
	}
}

func runScript(t *testing.T, script string, seed uint64, opts Options) *scenario.Result {
	t.Helper()
	s, err := scenario.Parse(strings.NewReader(script))
	if err != nil {
		t.Fatal(err)
	}
	s.Seed = seed
	r, err := Run(s, opts)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
