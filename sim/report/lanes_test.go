package report_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

func TestReportOfATestHasTheAssertionAndThenTheLanes(t *testing.T) {
	r := &scenario.Result{
		IsTest: true, Scenario: "TestVisits", Seed: 7, Nodes: 2, VirtualS: 20,
		Broken: []scenario.Violation{{Invariant: "visits_test.go:9", AtS: 19, Detail: "visits_test.go:9: <alice> differs:\n\t-3\n\t+4", Count: 1}},
		Faults: []scenario.FaultRecord{{Do: "pause", AtS: 1, UntilS: 9, Nodes: []string{"n000"}}},
		Lanes: []scenario.Lane{
			{Node: "n000", Events: []scenario.NodeEvent{{Type: scenario.FaultEvent, AtS: 1, UntilS: 9, Text: "pause"}}},
			{Node: "n001", Events: append(slices.Repeat([]scenario.NodeEvent{{Type: scenario.MembershipEvent, AtS: 6, Text: "n000 died"}}, 12),
				scenario.NodeEvent{Type: scenario.FailedCallEvent, AtS: 17, UntilS: 18, Count: 3, Text: `visits.Add "<alice>": Unavailable`})},
		},
	}
	golden(t, "test.txt", text(t, r, 100))
	page := html(t, r)
	wellFormed(t, page)
	assertion, lane := strings.Index(page, "&lt;alice&gt; differs"), strings.Index(page, "3 calls, such as")
	if assertion < 0 || lane < assertion {
		t.Errorf("the page has the assertion at %d, and the failed calls at %d", assertion, lane)
	}
}
