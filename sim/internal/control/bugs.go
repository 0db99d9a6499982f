package control

import (
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/internal/simulation/faultinject"
)

// bugFlags returns the name of each bug in scenario files and its flag in b, in the same order.
func bugFlags(b *faultinject.Bugs) (names []string, flags []*bool) {
	for _, bug := range []struct {
		name string
		flag *bool
	}{
		{"stale-table", &b.StaleTable},
		{"serve-foreign", &b.ServeForeign},
		{"retry-ambiguous", &b.RetryAmbiguous},
		{"no-refutation", &b.NoRefutation},
		{"let-in-unreachable", &b.LetInUnreachable},
		{"found-alone", &b.FoundAlone},
		{"forget-left", &b.ForgetLeft},
		{"trust-gossip", &b.TrustGossip},
		{"heal-rarely", &b.HealRarely},
		{"heal-one", &b.HealOne},
		{"packets-only", &b.PacketsOnly},
		{"one-table", &b.OneTable},
	} {
		names, flags = append(names, bug.name), append(flags, bug.flag)
	}
	return names, flags
}

// BugNames returns the names that ParseBugs accepts.
func BugNames() []string {
	names, _ := bugFlags(&faultinject.Bugs{})
	return names
}

// ParseBugs returns the set of the named bugs.
func ParseBugs(names []string) (b faultinject.Bugs, err error) {
	known, flags := bugFlags(&b)
	for _, name := range names {
		i := slices.Index(known, name)
		if i < 0 {
			return b, fmt.Errorf("plant: %q; want one of %v", name, known)
		}
		*flags[i] = true
	}
	return b, nil
}
