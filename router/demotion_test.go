package router_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/router"
)

func mustTable(t *testing.T, members []router.Member) *router.Table {
	t.Helper()
	table, err := router.New(members, router.Params{Partitions: 64})
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestDemotionsAreLimited(t *testing.T) {
	const loss, flap = router.DemotedForLoss, router.DemotedForFlapping
	for _, tc := range []struct {
		asked []router.Demotion // by the members 0, 1 and so on
		want  string
	}{
		{[]router.Demotion{loss}, ""},
		{[]router.Demotion{0, flap}, "1"},
		{[]router.Demotion{loss, loss}, "0"},
		{[]router.Demotion{flap, 0, loss}, "2"},
		{[]router.Demotion{0, flap, flap, flap, flap}, "1"},
		{[]router.Demotion{flap, flap, flap, 0, 0, loss}, "05"},
	} {
		var members []router.Member
		for i, demotion := range slices.Backward(tc.asked) {
			members = append(members, router.Member{Name: fmt.Sprint(i), Demotion: demotion})
		}
		table, got := mustTable(t, members), ""
		for _, m := range table.Members() {
			if table.IsDemoted(m.Name) && m.Demotion != router.NotDemoted {
				got += m.Name
			}
		}
		if got != tc.want || table.Len() != len(members) || mustTable(t, table.Members()).Fingerprint() != table.Fingerprint() {
			t.Errorf("%v: got %v; want %q demoted", tc.asked, table.Members(), tc.want)
		}
	}
}

func TestDemotedMembersOnlyFollowTheOwnersOfATableWithoutThem(t *testing.T) {
	others := []router.Member{{Name: "b", Zone: "1"}, {Name: "c", Zone: "1", Weight: 2}, {Name: "d", Zone: "2"}, {Name: "f", Zone: "2"}}
	demoted := []router.Member{{Name: "a", Zone: "3", Demotion: router.DemotedForLoss}, {Name: "e", Zone: "4", Demotion: router.DemotedForFlapping}}
	plan := router.Plan{Overrides: map[uint32]string{1: "a", 2: "b"}, Canaries: []string{"e", "f"}, Percent: 50}
	for _, plan := range []router.Plan{{}, plan} {
		without := mustTable(t, others).WithPlan(plan)
		table, _ := without.With(slices.Concat(others, demoted))
		if table = table.WithPlan(plan); table.Fingerprint() == without.Fingerprint() {
			t.Error("the fingerprint omits the demoted members")
		}
		for p := range uint32(64) {
			owners := table.Owners(p, 9, nil)
			isPrefix := slices.Equal(owners[:4], without.Owners(p, 4, nil)) && slices.Equal(owners[:5], table.Owners(p, 5, nil))
			if !isPrefix || !slices.Equal(slices.Sorted(slices.Values(owners[4:])), []string{"a", "e"}) {
				t.Fatalf("partition %d has the owners %v", p, owners)
			}
		}
	}
}
