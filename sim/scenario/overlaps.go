package scenario

import (
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/sim/internal/options"
)

// Overlaps counts the runs in which each pair of things has met: event types of RandomShop, or options of RandomMesh.
//
// Invariant: Runs[i][j] and Runs[j][i] both count Types[i] with Types[j].
type Overlaps struct {
	Types []string `json:"types"`
	Runs  [][]int  `json:"runs"`

	subject string // describes Types
}

// NewOverlaps returns empty counts for Add.
func NewOverlaps() *Overlaps {
	return newOverlaps("the shop's event types", slices.Concat(shopFaults(), shopEvents()))
}

// NewOptionOverlaps returns empty counts for AddOptions. The pairs that package rpc refuses never meet.
func NewOptionOverlaps() *Overlaps { return newOverlaps("options", options.Names()) }

func newOverlaps(subject string, types []string) *Overlaps {
	o := &Overlaps{Types: types, subject: subject}
	for range types {
		o.Runs = append(o.Runs, make([]int, len(types)))
	}
	return o
}

// Add counts the events of a run that were under way at once.
func (o *Overlaps) Add(events []FaultRecord) {
	for _, a := range events {
		for _, b := range events {
			if a.AtS < b.UntilS && b.AtS < a.UntilS {
				o.count(a.Do, b.Do)
			}
		}
	}
}

// AddOptions counts each pair of options that one run has used together. choices is that run's Scenario.Options.
func (o *Overlaps) AddOptions(choices []string) {
	for _, a := range choices {
		for _, b := range choices {
			o.count(options.NameOf(a), options.NameOf(b))
		}
	}
}

func (o *Overlaps) count(a, b string) {
	if i, j := slices.Index(o.Types, a), slices.Index(o.Types, b); i >= 0 && j >= 0 && i != j {
		o.Runs[i][j]++
	}
}

// String says how many pairs have overlapped, and names the rarest.
func (o *Overlaps) String() string {
	var pairs, seen int
	rarest := [2]int{0, 1}
	for j := range o.Types {
		for i := range j {
			pairs++
			seen += min(o.Runs[i][j], 1)
			if o.Runs[i][j] < o.Runs[rarest[0]][rarest[1]] {
				rarest = [2]int{i, j}
			}
		}
	}
	return fmt.Sprintf("%d of %d pairs of %s have overlapped; the rarest, %s with %s, in %d runs",
		seen, pairs, o.subject, o.Types[rarest[0]], o.Types[rarest[1]], o.Runs[rarest[0]][rarest[1]])
}
