package router

import "slices"

// With returns the table for a new set of members, with the parameters of t. The result and the
// errors are those of New, but With is much faster when few members differ: a few milliseconds when
// one of 1,000 members joins or leaves, with 2^16 partitions. t does not change.
func (t *Table) With(members []Member) (*Table, error) {
	next, err := newTable(members, t.params)
	if err != nil {
		return nil, err
	}
	next.placed.Store(next.placeFrom(t.withoutPlan()))
	return next, nil
}

// placeFrom computes the placement of t: incrementally from old if few members differ, and
// otherwise from scratch.
func (t *Table) placeFrom(old *Table) *placement {
	u, few := newUpdate(old, t)
	if !few {
		return t.placeAll()
	}
	u.run()
	return u.finish()
}

// An update is incremental if the joins and departures number at most one per fewChanges members,
// or just one. A changed weight counts as both.
const fewChanges = 8

// update computes the placement of one table incrementally from that of another.
//
// Partitions and members rank each other by the same costs. A blocking pair is a partition and a
// member that prefer each other to their current matches. Each step matches such a pair and breaks
// only pairs of a higher cost, so the sorted list of all costs decreases lexicographically and the
// algorithm terminates. A matching without a blocking pair is the unique stable matching, whatever
// the order of the steps.
//
// Invariants between steps:
//   - Each partition has a holder or is in unassigned.
//   - A partition with a holder is in the queue of each member that it ranks before that holder.
//     Queues may contain other partitions as well.
//   - If a partition in a member's queue prefers that member to its holder, its bid is weaker than
//     all that the member holds, unless the member is in vacant.
//
// Vacant members are refilled first, so there are none when an unassigned partition proposes. It
// proposes from the top of its ranking, which puts it into every queue that it belongs in.
//
// Most members never reach their capacity, so a member's bids are hashed and ordered only once it must drop one. listed and heaps
// may also have partitions that have moved away, which weakest skips.
type update struct {
	next       *Table
	was        *placement // the placement of the previous table
	holder     []int32    // by partition; -1 if unassigned
	counts     []uint32   // by member, the number of partitions that it holds
	listed     [][]uint32 // by member, its partitions that are not in its heap yet
	heaps      []bidHeap  // by member
	queue      [][]uint32
	unassigned []uint32 // partitions without a holder
	vacant     []int    // members that may have capacity for a partition in their queue
	isVacant   []bool
}

// newUpdate initializes an update with the assignments that carry over from old. It returns false
// if too many members changed.
func newUpdate(old, next *Table) (*update, bool) {
	index := make([]int32, len(old.members)) // old to new; -1 if the member is gone or has another weight
	kept := 0
	for i, m := range old.members {
		index[i] = -1
		if at, ok := next.find(m.Name); ok && old.rank.weights[i] == next.rank.weights[at] {
			index[i] = int32(at)
			kept++
		}
	}
	changed := len(old.members) - kept + len(next.members) - kept
	if kept == 0 || changed > max(len(next.members)/fewChanges, 1) {
		return nil, false
	}
	n := len(next.members)
	u := &update{
		next: next, was: old.place(), holder: make([]int32, next.params.Partitions),
		counts: make([]uint32, n), listed: make([][]uint32, n), heaps: make([]bidHeap, n),
		queue: make([][]uint32, n), isVacant: make([]bool, n),
	}
	u.copyHeld(index)
	u.copyQueues(index)
	isNew := slices.Repeat([]bool{true}, n)
	for _, at := range index {
		if at >= 0 {
			isNew[at] = false
		}
	}
	for m, yes := range isNew {
		if yes {
			u.join(m)
		}
	}
	return u, true
}

// copyHeld gives each remaining member the partitions that it held, up to its new capacity. All
// other partitions become unassigned. index maps old member indexes to new ones, or to -1.
func (u *update) copyHeld(index []int32) {
	backing := make([]uint32, len(u.holder))
	for i, m := range index {
		if count := u.was.counts[i]; m >= 0 {
			u.counts[m] = count
			u.listed[m] = backing[:0:count]
			backing = backing[count:]
		}
	}
	for p, was := range u.was.primary {
		m := index[was]
		u.holder[p] = m
		if m < 0 {
			u.unassigned = append(u.unassigned, uint32(p))
			continue
		}
		u.listed[m] = append(u.listed[m], uint32(p))
	}
	for m, bound := range u.next.bounds {
		for u.counts[m] > bound { // its bound has decreased
			u.unassign(m, u.weakest(m))
		}
		if u.counts[m] < bound {
			u.markVacant(m)
		}
	}
}

// copyQueues fills the queue of each remaining member with the partitions that it had rejected.
func (u *update) copyQueues(index []int32) {
	sizes := make([]int, len(u.queue))
	for _, r := range u.was.rejections {
		if m := index[r.member]; m >= 0 {
			sizes[m]++
		}
	}
	total := 0
	for _, s := range sizes {
		total += s
	}
	backing := make([]uint32, total)
	for m, s := range sizes {
		own := u.queue[m] // the partitions that copyHeld dropped
		u.queue[m] = backing[:0:s]
		backing = backing[s:]
		u.queue[m] = append(u.queue[m], own...)
	}
	for _, r := range u.was.rejections {
		if m := index[r.member]; m >= 0 {
			u.queue[m] = append(u.queue[m], r.partition)
		}
	}
}

// join fills the queue of a new member with all partitions that prefer it to their holder.
func (u *update) join(member int) {
	for p := range u.next.params.Partitions {
		if u.prefers(p, member) {
			u.queue[member] = append(u.queue[member], p)
		}
	}
	u.markVacant(member)
}

func (u *update) hash(partition uint32, member int) uint64 {
	return mix64(u.next.rank.seeds[member] ^ partitionSalt(partition))
}

// prefers reports whether a partition prefers a member to its holder. It returns false for an
// unassigned partition, which makes its own proposals.
func (u *update) prefers(partition uint32, member int) bool {
	holder := int(u.holder[partition])
	if holder == member || holder < 0 {
		return false
	}
	salt := partitionSalt(partition)
	if rank := &u.next.rank; rank.logs == nil {
		a := mix64(rank.seeds[member] ^ salt)
		b := mix64(rank.seeds[holder] ^ salt)
		return a > b || a == b && member < holder
	}
	a := u.next.rank.candidate(salt, member)
	b := u.next.rank.candidate(salt, holder)
	return a.before(&b)
}

// markVacant records that a member may have spare capacity.
func (u *update) markVacant(member int) {
	if !u.isVacant[member] {
		u.isVacant[member] = true
		u.vacant = append(u.vacant, member)
	}
}

// run resolves blocking pairs until the matching is stable.
func (u *update) run() {
	for {
		switch {
		case len(u.vacant) > 0:
			m := u.vacant[len(u.vacant)-1]
			u.vacant = u.vacant[:len(u.vacant)-1]
			u.isVacant[m] = false
			u.refill(m)
		case len(u.unassigned) > 0:
			p := u.unassigned[len(u.unassigned)-1]
			u.unassigned = u.unassigned[:len(u.unassigned)-1]
			u.place(p)
		default:
			return
		}
	}
}

// place offers an unassigned partition to the members in the order of its rank, until one accepts.
func (u *update) place(partition uint32) {
	var best [lookahead]candidate
	salt := partitionSalt(partition)
	for after := -1; ; {
		n := u.next.rank.next(salt, after, best[:])
		for _, c := range best[:n] {
			if u.offer(c.member, bid{c.hash, partition}) {
				return
			}
			u.queue[c.member] = append(u.queue[c.member], partition)
			after = c.member
		}
	}
}

// offer reports whether a member accepts a bid. It does if it has spare capacity or holds a weaker
// bid, whose partition then becomes unassigned.
func (u *update) offer(member int, b bid) bool {
	if u.counts[member] >= u.next.bounds[member] {
		weakest := u.weakest(member)
		if b.weaker(weakest) {
			return false
		}
		u.unassign(member, weakest)
	}
	u.accept(member, b)
	return true
}

// unassign records that a member has dropped the partition of b.
func (u *update) unassign(member int, b bid) {
	u.holder[b.partition] = -1
	u.counts[member]--
	u.unassigned = append(u.unassigned, b.partition)
	u.queue[member] = append(u.queue[member], b.partition)
}

// weakest returns the weakest bid that a member holds. It must hold one.
func (u *update) weakest(member int) bid {
	h := slices.Grow(u.heaps[member], len(u.listed[member]))
	for _, p := range u.listed[member] {
		h = h.push(bid{u.hash(p, member), p})
	}
	u.listed[member] = u.listed[member][:0]
	for int(u.holder[h[0].partition]) != member {
		h = h.pop()
	}
	u.heaps[member] = h
	return h[0]
}

// accept adds a bid to a member, which must have spare capacity.
func (u *update) accept(member int, b bid) {
	u.listed[member] = append(u.listed[member], b.partition)
	u.counts[member]++
	u.holder[b.partition] = int32(member)
}

// leave records that a partition is moving away from its holder, which frees capacity there. The
// caller must set the new holder.
func (u *update) leave(partition uint32) {
	member := int(u.holder[partition])
	u.counts[member]--
	u.markVacant(member)
}

// refill fills a member's spare capacity with the strongest partitions in its queue that prefer it.
// It removes from the queue the partitions that do not prefer it.
func (u *update) refill(member int) {
	capacity := int(u.next.bounds[member]) - int(u.counts[member])
	if capacity <= 0 {
		return
	}
	bids := make([]bid, 0, len(u.queue[member]))
	for _, p := range u.queue[member] {
		if u.prefers(p, member) {
			bids = append(bids, bid{u.hash(p, member), p})
		}
	}
	if len(bids) > capacity {
		slices.SortFunc(bids, func(a, b bid) int {
			switch {
			case a == b:
				return 0
			case a.weaker(b):
				return 1
			}
			return -1
		})
		bids = slices.Compact(bids) // partitions that were in the queue twice
	}
	taken := bids[:min(capacity, len(bids))]
	for _, b := range taken {
		if int(u.holder[b.partition]) != member { // a partition may be in the queue twice
			u.leave(b.partition)
			u.accept(member, b)
		}
	}
	u.queue[member] = u.queue[member][:0]
	for _, b := range bids[len(taken):] {
		u.queue[member] = append(u.queue[member], b.partition)
	}
}

func (u *update) finish() *placement {
	t := &placement{primary: make([]uint16, len(u.holder)), counts: u.counts}
	for p, m := range u.holder {
		t.primary[p] = uint16(m)
	}
	for m, queue := range u.queue {
		slices.Sort(queue)
		for _, p := range slices.Compact(queue) {
			if u.prefers(p, m) {
				t.rejections = append(t.rejections, rejection{p, uint16(m)})
			}
		}
	}
	t.rejections = slices.Clone(t.rejections) // clipped, because the table keeps it
	return t
}
