package router_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/router"
)

func hashedTable(t *testing.T, size int) *router.Table {
	t.Helper()
	var members []router.Member
	for i := range size {
		members = append(members, router.Member{Name: fmt.Sprint("n", i), Zone: fmt.Sprint(i % 3)})
	}
	table, err := router.New(members, router.Params{Partitions: 4096})
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestLoweredWeightMovesOnlyItsMembersPartitions(t *testing.T) {
	table := hashedTable(t, 6)
	owned := table.Owned("n0")
	for _, percent := range []int{75, 50, 10, 0} {
		next := table.WithPlan(router.Plan{Weights: map[string]int{"n0": percent}, Overrides: map[uint32]string{owned[0]: "n0"}})
		moves, _ := next.Diff(table)
		kept := 100 * len(next.Owned("n0")) / len(owned)
		if len(moves.Lost("n0")) != len(moves) || kept < percent-5 || kept > percent+5 || next.Owner(owned[0]) != "n0" || next.Fingerprint() == table.Fingerprint() {
			t.Errorf("at %d %%, n0 keeps %d %%, and lost %d of %d moved partitions", percent, kept, len(moves.Lost("n0")), len(moves))
		}
		table = next
	}
}

func TestPlanIgnoresWhatIsNotInTheTable(t *testing.T) {
	table := hashedTable(t, 2)
	for _, plan := range []router.Plan{
		{Weights: map[string]int{"gone": 0, "n0": 100}},
		{Overrides: map[uint32]string{1: "gone", 4096: "n0"}},
		{Canaries: []string{"gone"}, Percent: 100},
		{Canaries: []string{"n0", "n1"}},
	} {
		if table.WithPlan(plan) != table || hashedTable(t, 0).WithPlan(plan).Owner(1) != "" {
			t.Errorf("%+v changes the table", plan)
		}
	}
	if rejected := table.WithPlan(router.Plan{Weights: map[string]int{"n0": 0, "n1": -1}}); rejected.Spread() > 1.1 {
		t.Errorf("if all members reject everything, the table is %v", rejected)
	}
}

func TestPlannedTableDoesNotDependOnItsHistory(t *testing.T) {
	plan, want := router.Plan{Weights: map[string]int{"n1": 30}, Overrides: map[uint32]string{7: "n2"}}, hashedTable(t, 7)
	earlier := hashedTable(t, 6).WithPlan(router.Plan{Weights: map[string]int{"n0": 0}})
	for _, with := range []func([]router.Member) (*router.Table, error){earlier.With, earlier.WithLazy} {
		got, _ := with(want.Members())
		if moves, _ := got.WithPlan(plan).Diff(want.WithPlan(plan)); len(moves) > 0 || got.WithPlan(plan).Fingerprint() != want.WithPlan(plan).Fingerprint() {
			t.Errorf("%d partitions differ", len(moves))
		}
	}
}

func TestRaisingARolloutMovesNoPartitionBack(t *testing.T) {
	plan := router.Plan{Canaries: []string{"n0", "n3"}, Weights: map[string]int{"n0": 0, "n3": 20}, Overrides: map[uint32]string{0: "n1", 4095: "n0"}}
	isCanary := func(name string) bool { return slices.Contains(plan.Canaries, name) }
	table := hashedTable(t, 6).WithPlan(plan)
	for _, plan.Percent = range []int{0, 1, 10, 50, 99, 100} {
		next, count := table.WithPlan(plan), 0
		for p := range uint32(4096) {
			owners := next.Owners(p, 3, nil)
			if owners[0] != next.Owner(p) || isCanary(owners[0]) != isCanary(owners[1]) || isCanary(table.Owner(p)) && owners[0] != table.Owner(p) {
				t.Fatalf("at %d %%, partition %d has the owners %v, after %s", plan.Percent, p, owners, table.Owner(p))
			}
			if isCanary(owners[0]) {
				count++
			}
		}
		if table = next; count != (4096*plan.Percent+99)/100 {
			t.Errorf("at %d %%, the canaries own %d partitions", plan.Percent, count)
		}
	}
}
