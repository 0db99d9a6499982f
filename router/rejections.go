package router

// rejection records that a member rejected a partition's proposal: the partition prefers that
// member to its primary, but the member is filled with stronger bids.
//
// A table keeps all rejections, unordered and without duplicates, so that With need not scan all
// pairs. They are few: with the default slack, one per 25 partitions at 65 partitions per member,
// and fewer with more partitions.
type rejection struct {
	partition uint32
	member    uint16
}

// Memory returns the approximate size of the table in bytes, without the names of the members.
func (t *Table) Memory() int {
	const perMember = 40 + 8 + 4 + 2 + 4 + 4 // Member, seed, weight, zone, bound, count
	const perRejection = 8
	p := t.place()
	return 2*len(p.primary) + perRejection*len(p.rejections) + perMember*len(t.members)
}
