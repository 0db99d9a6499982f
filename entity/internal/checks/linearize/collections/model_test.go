package collections

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/linearize"
)

func TestCheck(t *testing.T) {
	const first, overlapping, later, found = 0, 1, 2, 3
	for name, c := range map[string]struct {
		change func(*group)
		want   string
	}{
		"Correct":        {func(*group) {}, "<nil>"},
		"ReadAfterWrite": {func(g *group) { g.ops[overlapping].Reply = "[[7] [7 true]]" }, "<nil>"},
		"UnknownApplied": {func(g *group) { g.ops[first].Outcome, g.ops[first].Return = linearize.Unknown, math.MaxInt64 }, "<nil>"},
		"TornRead":       {func(g *group) { g.ops[overlapping].Reply = "[[] [7 true]]" }, "Illegal"},
		"StaleRead":      {func(g *group) { g.ops[later].Reply = "[[] [0 false]]" }, "want the reply [[7] [7 true]]"},
		"LaggingIndex":   {func(g *group) { g.ops[found].Reply = "[] false" }, "Illegal"},
		"DirtyRead":      {func(g *group) { g.ops[first].Outcome, g.journals[0] = linearize.Unknown, nil }, "Illegal"},
		"WrongIndex":     {func(g *group) { g.ops[first].Reply = "[1 <nil> <nil>]" }, "want the reply [0"},
		"Lost":           {func(g *group) { g.journals[0] = nil }, "lost"},
		"Doubled":        {func(g *group) { g.journals[0] = []uint64{7, 7} }, "twice"},
		"FailureApplied": {func(g *group) { g.ops[first].Type = failure }, "has failed"},
	} {
		t.Run(name, func(t *testing.T) {
			writes := request{ID: 7, Steps: []step{{Op: "push"}, {Op: "set", Key: "k"}, {Op: "set tag", Key: "t"}}}
			reads := request{Steps: []step{{Op: "last", N: 1}, {Op: "get", Key: "k"}}}
			g := &group{prefix: "g/", journals: [groupSize][]uint64{{7}}, ops: []*operation{
				first:       {Type: write, Request: writes, Call: 1, Return: 3, Outcome: linearize.Acked, Reply: "[0 <nil> <nil>]"},
				overlapping: {Type: peek, Request: reads, Call: 2, Return: 4, Outcome: linearize.Acked, Reply: "[[] [0 false]]"},
				later:       {Type: read, Request: reads, Call: 5, Return: 6, Outcome: linearize.Acked, Reply: "[[7] [7 true]]"},
				found:       {Type: find, Call: 7, Return: 8, Outcome: linearize.Acked, Reply: "[{g/0 g/t}] false"},
			}}
			c.change(g)
			if err := g.check(); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v; want %s", err, c.want)
			}
		})
	}
}
