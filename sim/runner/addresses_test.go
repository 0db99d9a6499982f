package runner

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

// An address change exempts only nodes that have lost each other's addresses from the convergence
// check.
func TestAddressChangeStillRequiresConvergence(t *testing.T) {
	s, err := scenario.Parse(strings.NewReader(`
name: moved
nodes: 4
profile: local
duration: 5s
partitions: 256
timeline:
  - {at: 1s, do: move, nodes: 1}
  - {at: 4s, do: crash, nodes: last}
expect: {converge: 100ms} # less than it takes to detect the crash
`))
	if err != nil {
		t.Fatal(err)
	}
	if r, err := Run(s, Options{}); err != nil || !r.Violated(invAgreement) {
		t.Errorf("the late convergence is not reported: %v", err)
	}
}
