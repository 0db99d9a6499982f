package router

import "slices"

// fewOwners is the largest number of owners that Owners picks with one or two scans of the members,
// without an allocation. For more owners it sorts the members once.
const fewOwners = 8

// Owners appends to dst the names of the first n owners of a partition and returns the result. The
// first is the primary. The fallback owners follow in the partition's rank order: first members of
// zones that have no owner yet, while there are such zones, then the rest, and then the demoted members. No name appears twice,
// and a shorter list is always a prefix of a longer one. The result has fewer than n names if the
// table has fewer members, and none if there is no such partition.
//
// Owners allocates nothing if n is at most 8 and dst has enough capacity. The time is that of one
// or two hashes per member, or of one sort of the members when n is more than 8. Under a Plan with
// canaries it always sorts and allocates, and the members on the partition's side come first.
func (t *Table) Owners(partition uint32, n int, dst []string) []string {
	primary := t.place().primary
	if n <= 0 || uint64(partition) >= uint64(len(primary)) {
		return dst
	}
	demoted := n - len(t.members)
	n = min(n, len(t.members))
	var few [fewOwners]int
	chosen := append(few[:0], int(primary[partition]))
	switch {
	case t.plan != nil && t.plan.canary != nil:
		chosen = t.plan.eligibleFirst(partition, t.pickMany(partition, chosen, len(t.members)))[:n]
	case n <= fewOwners:
		chosen = t.pickFew(partition, chosen, n)
	default:
		chosen = t.pickMany(partition, chosen, n)
	}
	for _, member := range chosen {
		dst = append(dst, t.members[member].Name)
	}
	return t.demoted.appendRanked(dst, partition, demoted)
}

// pickFew extends chosen, which holds the primary, to n members. It adds the best member of each
// zone that has no owner yet, in the order of rank, and then the best of the others.
func (t *Table) pickFew(partition uint32, chosen []int, n int) []int {
	salt := partitionSalt(partition)
	if zones := min(n, t.zoneCount); len(chosen) < zones {
		chosen = t.pickBest(salt, chosen, zones, true)
	}
	if len(chosen) < n {
		chosen = t.pickBest(salt, chosen, n, false)
	}
	return chosen
}

// pickBest extends chosen to n members in one pass, by the best members that are not in it. If
// distinct is set, it adds at most one member per zone, and none of a zone that is already in
// chosen. There must be enough such members.
//
// Invariant of the pass: best is sorted, and is the right result for the members seen so far. A
// member that drops off its end never comes back, because the entries only get better. The same is
// true of a zone that drops off, unless a better member of it follows.
func (t *Table) pickBest(salt uint64, chosen []int, n int, distinct bool) []int {
	var few [fewOwners]candidate
	best := few[:0]
	limit := n - len(chosen)
	var least uint64 // a smaller hash cannot enter best: one comparison rules out nearly all members
	for member, seed := range t.rank.seeds {
		if mix64(seed^salt) < least || t.excluded(chosen, member, distinct) {
			continue
		}
		c := t.rank.candidate(salt, member)
		if best = t.insertRanked(best, limit, c, distinct); len(best) == limit && t.rank.logs == nil {
			least = best[limit-1].hash
		}
	}
	for _, c := range best {
		chosen = append(chosen, c.member)
	}
	return chosen
}

// insertRanked inserts c into best, which is sorted and holds at most limit candidates, and returns
// the result. If distinct is set and best has a candidate of c's zone, c may only replace that one.
func (t *Table) insertRanked(best []candidate, limit int, c candidate, distinct bool) []candidate {
	at := -1 // the entry that c may replace
	if distinct {
		at = slices.IndexFunc(best, func(o candidate) bool { return t.zones[o.member] == t.zones[c.member] })
	}
	switch {
	case at >= 0:
	case len(best) < limit:
		best = append(best, c)
		at = len(best) - 1
	default:
		at = limit - 1
	}
	if best[at].before(&c) {
		return best
	}
	for ; at > 0 && c.before(&best[at-1]); at-- {
		best[at] = best[at-1]
	}
	best[at] = c
	return best
}

// excluded reports whether a member is already chosen. If distinct is set, it also reports true if
// the zone of the member is.
func (t *Table) excluded(chosen []int, member int, distinct bool) bool {
	for _, c := range chosen {
		if c == member || distinct && t.zones[c] == t.zones[member] {
			return true
		}
	}
	return false
}

// pickMany is pickFew for any n. It sorts all members.
func (t *Table) pickMany(partition uint32, chosen []int, n int) []int {
	primary := chosen[0]
	salt := partitionSalt(partition)
	rank := make([]candidate, len(t.members))
	for member := range rank {
		rank[member] = t.rank.candidate(salt, member)
	}
	slices.SortFunc(rank, func(a, b candidate) int {
		if a.before(&b) {
			return -1
		}
		return 1
	})
	zoneUsed := make([]bool, t.zoneCount)
	zoneUsed[t.zones[primary]] = true
	var rest []int
	for _, c := range rank {
		zone := t.zones[c.member]
		switch {
		case c.member == primary:
		case zoneUsed[zone]:
			rest = append(rest, c.member)
		default:
			zoneUsed[zone] = true
			chosen = append(chosen, c.member)
		}
	}
	return append(chosen, rest...)[:n]
}
