package router

import (
	"cmp"
	"slices"
)

// Demotion is why a member asks to be demoted. A demoted member is the primary of no partition, and follows all other members
// in each list of owners. So it is a fallback owner or a replica only where too few others exist.
//
// A table demotes at most a third of its members, rounded down, but one of two. If more ask, the larger values of
// Demotion go first, and then the first names.
type Demotion uint8

// The reasons for a demotion.
const (
	NotDemoted Demotion = iota
	// DemotedForFlapping is for a member that has failed and returned repeatedly.
	DemotedForFlapping
	// DemotedForLoss is for a member that loses packets.
	DemotedForLoss
)

// limitDemotions resets the demotions that exceed the limit. members must be sorted by name.
func limitDemotions(members []Member) {
	var asking []*Member
	for i := range members {
		if members[i].Demotion != NotDemoted {
			asking = append(asking, &members[i])
		}
	}
	limit := len(members) / 3
	if len(members) == 2 {
		limit = 1
	}
	slices.SortStableFunc(asking, func(a, b *Member) int { return cmp.Compare(b.Demotion, a.Demotion) })
	for _, m := range asking[min(limit, len(asking)):] {
		m.Demotion = NotDemoted
	}
}

// memberSet is a list of members, sorted by name, with their ranking.
type memberSet struct {
	members []Member
	rank    ranking
}

// selectMembers returns those of members that are demoted, or those that are not. weights has the weight of each member.
func selectMembers(members []Member, weights []uint32, demoted bool) memberSet {
	var selected []Member
	var selectedWeights []uint32
	for i, m := range members {
		if (m.Demotion != NotDemoted) == demoted {
			selected = append(selected, m)
			selectedWeights = append(selectedWeights, weights[i])
		}
	}
	return memberSet{selected, newRanking(selected, selectedWeights)}
}

// appendRanked appends the names of the first n members in a partition's rank.
func (s *memberSet) appendRanked(dst []string, partition uint32, n int) []string {
	var best [1]candidate
	for after := -1; n > 0 && s.rank.next(partitionSalt(partition), after, best[:]) > 0; n-- {
		after = best[0].member
		dst = append(dst, s.members[after].Name)
	}
	return dst
}

// IsDemoted reports whether the table has demoted the named member.
func (t *Table) IsDemoted(name string) bool {
	_, ok := t.demoted.find(name)
	return ok
}
