package scenario

import (
	"strings"
	"testing"
)

// A move does not excuse nodes that have each other's addresses from healing.
func TestMoveExcusesNobodyElse(t *testing.T) {
	s, err := Parse(strings.NewReader(`
name: moved
nodes: 4
profile: local
duration: 5s
timeline:
  - {at: 1s, do: move, nodes: 1}
  - {at: 4s, do: crash, nodes: last}
`))
	if err != nil {
		t.Fatal(err)
	}
	s.Plant = []string{"stale-table"}
	if r, err := Run(s, Options{}); err != nil || !r.Broke(InvAgreement) {
		t.Errorf("the planted bug is not found: %v", err)
	}
}
