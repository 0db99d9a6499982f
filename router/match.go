package router

import "slices"

// lookahead is the number of top-ranked members that are computed at a time for a partition that has been
// rejected. Most partitions are accepted by their first choice.
const lookahead = 4

// capacities returns, for each member, the number of partitions that it may hold: P * w/W * (1 +
// slack), rounded to the nearest and at least 1. With a very small slack these may not add up to
// all partitions. They are then rounded up instead.
func capacities(weights []uint32, params Params) []uint32 {
	var total uint64
	for _, w := range weights {
		total += uint64(w)
	}
	// The products stay below 2^20 * 2^17 * 2^11, and the divisor below 2^33 * 2^10.
	divisor := total * 1000
	bounds := make([]uint32, len(weights))
	round := func(up uint64) (sum uint64) {
		for i, w := range weights {
			share := uint64(params.Partitions) * uint64(w) * uint64(1000+params.SlackPermille)
			bounds[i] = uint32(max((share+up)/divisor, 1))
			sum += uint64(bounds[i])
		}
		return sum
	}
	if round(divisor/2) < uint64(params.Partitions) {
		round(divisor - 1)
	}
	return bounds
}

// bid is the proposal of a partition to a member.
type bid struct {
	hash      uint64
	partition uint32
}

// weaker reports whether a member prefers b to a. Among the pairs of one member, the order by cost
// is the order by hash. Their hashes differ, since mix64 is a bijection. The comparison by
// partition makes the order total for any two bids.
func (a bid) weaker(b bid) bool {
	if a.hash != b.hash {
		return a.hash < b.hash
	}
	return a.partition > b.partition
}

// bidHeap is the set of bids that one member has accepted. Once full, it is a heap with the weakest
// bid on top.
type bidHeap []bid

// offer adds b, up to the capacity of the slice. If the slice is full, it returns the rejected bid,
// which may be b itself, and true.
func (h *bidHeap) offer(b bid) (bid, bool) {
	s := *h
	if len(s) < cap(s) {
		s = append(s, b)
		*h = s
		if len(s) == cap(s) {
			s.heapify()
		}
		return bid{}, false
	}
	if b.weaker(s[0]) {
		return b, true
	}
	out := s[0]
	s[0] = b
	s.siftDown(0)
	return out, true
}

func (h bidHeap) push(b bid) bidHeap {
	h = append(h, b)
	for i := len(h) - 1; i > 0 && h[i].weaker(h[(i-1)/2]); i = (i - 1) / 2 {
		h[i], h[(i-1)/2] = h[(i-1)/2], h[i]
	}
	return h
}

// pop removes the weakest bid.
func (h bidHeap) pop() bidHeap {
	last := len(h) - 1
	h[0] = h[last]
	h[:last].siftDown(0)
	return h[:last]
}

func (h bidHeap) heapify() {
	for i := len(h)/2 - 1; i >= 0; i-- {
		h.siftDown(i)
	}
}

func (h bidHeap) siftDown(i int) {
	for {
		child := 2*i + 1
		if child >= len(h) {
			return
		}
		if child+1 < len(h) && h[child+1].weaker(h[child]) {
			child++
		}
		if !h[child].weaker(h[i]) {
			return
		}
		h[i], h[child] = h[child], h[i]
		i = child
	}
}

// proposals is a partition's cursor in its ranking: members[at:n] are the next ones to propose to.
type proposals struct {
	members [lookahead]uint16
	at, n   uint8
}

// matching is the state of the deferred acceptance (Gale-Shapley) algorithm.
type matching struct {
	rank       *ranking
	cursors    []proposals // by partition
	held       []bidHeap   // by member
	rejections []rejection
	best       [lookahead]candidate
}

// match returns the member index of each partition's primary, and all rejected proposals. The
// primaries are the unique stable matching in which no member exceeds its capacity in bounds. There
// must be at least one member.
func match(rank *ranking, bounds []uint32, partitions uint32) ([]uint16, []rejection) {
	m := matching{
		rank:    rank,
		cursors: make([]proposals, partitions),
		held:    make([]bidHeap, len(bounds)),
	}
	var total int
	for _, b := range bounds {
		total += int(b)
	}
	backing := make([]bid, total)
	for i, b := range bounds {
		m.held[i] = backing[:0:b]
		backing = backing[b:]
	}
	for p := range partitions {
		m.assign(p)
	}
	primary := make([]uint16, partitions)
	for member, bids := range m.held {
		for _, b := range bids {
			primary[b.partition] = uint16(member)
		}
	}
	return primary, slices.Clone(m.rejections) // clipped, because the table keeps it
}

// assign finds a member for a partition, then for the partition that it displaced, and so on. It
// terminates because no partition proposes to a member twice, and while a partition is unassigned,
// some member has spare capacity.
func (m *matching) assign(partition uint32) {
	for out, again := partition, true; again; {
		member, hash := m.nextChoice(out)
		var left bid
		left, again = m.held[member].offer(bid{hash, out})
		if again {
			m.rejections = append(m.rejections, rejection{left.partition, uint16(member)})
		}
		out = left.partition
	}
}

// nextChoice returns the member that a partition proposes to next, and the hash of the pair.
func (m *matching) nextChoice(partition uint32) (int, uint64) {
	a := &m.cursors[partition]
	salt := partitionSalt(partition)
	if a.at == a.n {
		after := -1
		best := m.best[:1]
		if a.n > 0 {
			after = int(a.members[a.n-1])
			best = m.best[:]
		}
		n := m.rank.next(salt, after, best)
		for i, c := range m.best[:n] {
			a.members[i] = uint16(c.member)
		}
		a.at, a.n = 0, uint8(n)
	}
	member := int(a.members[a.at])
	a.at++
	return member, mix64(m.rank.seeds[member] ^ salt)
}
