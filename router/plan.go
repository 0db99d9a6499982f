package router

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Plan adjusts the owners that hashing has chosen. Entries for demoted members, and for members or partitions that are not in
// the table, are ignored, and percentages are clamped to 0 to 100. The zero value changes nothing.
type Plan struct {
	// Weights lowers the weights of members, by name, to a percentage. Such a member rejects the rest
	// of its partitions, and each goes to the next member in its rank. No other partition moves.
	Weights map[string]int
	// Overrides names the owners of single partitions. It takes precedence over Weights.
	Overrides map[uint32]string
	// Canaries are the members that own Percent of the partitions, and no others. This takes precedence
	// over the other fields, and has no effect if no member or every member is a canary. Raising
	// Percent only moves partitions to the canaries.
	Canaries []string
	Percent  int
}

// overlay is a Plan in terms of a table's member indices.
//
// Invariant: hashed has no overlay. canary is nil, or has both a true and a false element.
type overlay struct {
	hashed    *Table
	weights   []uint8 // in percent
	overrides map[uint32]int
	canary    []bool
	percent   uint8
}

// WithPlan returns the table of t's members under plan, which replaces any plan of t. The result depends
// only on the members, the parameters and the plan, and its fingerprint covers them. It is t if the
// fingerprint is the same. Members may exceed their Capacity. With and WithLazy drop the plan.
//
// The time is proportional to the members times the partitions that the plan moves.
func (t *Table) WithPlan(plan Plan) *Table {
	hashed := t.withoutPlan()
	if len(plan.Weights)+len(plan.Overrides)+len(plan.Canaries) == 0 {
		return hashed
	}
	o, encoded := hashed.overlayOf(plan)
	if len(encoded) == 0 {
		return hashed
	}
	fingerprint := Fingerprint(xxhash.Sum64(binary.BigEndian.AppendUint64(encoded, uint64(hashed.fingerprint))))
	if fingerprint == t.fingerprint {
		return t
	}
	next := &Table{
		memberSet: t.memberSet, demoted: t.demoted, params: t.params, shift: t.shift, zones: t.zones, zoneCount: t.zoneCount, bounds: t.bounds,
		fingerprint: fingerprint, plan: o,
	}
	p := &placement{primary: slices.Clone(hashed.place().primary)}
	for partition, member := range p.primary {
		p.primary[partition] = uint16(o.owner(uint32(partition), int(member)))
	}
	p.count(len(t.members))
	next.placed.Store(p)
	return next
}

func (t *Table) withoutPlan() *Table {
	if t.plan != nil {
		return t.plan.hashed
	}
	return t
}

// overlayOf resolves a plan, and returns an unambiguous encoding of the entries that apply to t.
func (t *Table) overlayOf(plan Plan) (o *overlay, encoded []byte) {
	add := func(tag byte, member int, value uint32) {
		encoded = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint16(append(encoded, tag), uint16(member)), value)
	}
	o = &overlay{hashed: t, weights: slices.Repeat([]uint8{100}, len(t.members)), overrides: map[uint32]int{}, percent: uint8(min(max(plan.Percent, 0), 100))}
	canary := make([]bool, len(t.members))
	for _, name := range plan.Canaries {
		if i, ok := t.find(name); ok {
			canary[i] = true
		}
	}
	if slices.Contains(canary, true) && slices.Contains(canary, false) {
		o.canary = canary
	}
	for i, m := range t.members {
		if percent, ok := plan.Weights[m.Name]; ok && percent < 100 {
			o.weights[i] = uint8(max(percent, 0))
			add('w', i, uint32(o.weights[i]))
		}
		if o.canary != nil && canary[i] {
			add('c', i, uint32(o.percent))
		}
	}
	for _, partition := range slices.Sorted(maps.Keys(plan.Overrides)) {
		if i, ok := t.find(plan.Overrides[partition]); ok && partition < t.params.Partitions && o.eligible(partition, i) {
			o.overrides[partition] = i
			add('o', i, partition)
		}
	}
	return o, encoded
}

// eligible reports whether a member is on the partition's side of the rollout. The canaries have the
// lowest partitions, which are a random sample of the keys.
func (o *overlay) eligible(partition uint32, member int) bool {
	return o.canary == nil || o.canary[member] == (partition*100 < uint32(o.percent)*o.hashed.params.Partitions)
}

// accepts reports whether a member's lowered weight lets it own the partition with this salt. Hashing
// twice makes that independent of the rank.
func (o *overlay) accepts(salt uint64, member int) bool {
	return o.weights[member] == 100 || mix64(mix64(o.hashed.rank.seeds[member]^salt))%100 < uint64(o.weights[member])
}

// owner returns the owner of a partition that hashing has given to home. If all eligible members reject
// the partition, their lowered weights do not count.
func (o *overlay) owner(partition uint32, home int) int {
	if member, ok := o.overrides[partition]; ok {
		return member
	}
	salt := partitionSalt(partition)
	if o.eligible(partition, home) && o.accepts(salt, home) {
		return home
	}
	best := candidate{member: -1}
	accepted := false
	for member := range o.weights {
		if !o.eligible(partition, member) {
			continue
		}
		c := o.hashed.rank.candidate(salt, member)
		accepts := o.accepts(salt, member)
		if best.member < 0 || accepts && !accepted || accepts == accepted && c.before(&best) {
			best, accepted = c, accepts
		}
	}
	return best.member
}

// eligibleFirst reorders the owners of a partition, so that a failover stays on its side of the rollout.
func (o *overlay) eligibleFirst(partition uint32, owners []int) []int {
	others := slices.DeleteFunc(slices.Clone(owners), func(m int) bool { return o.eligible(partition, m) })
	return append(slices.DeleteFunc(owners, func(m int) bool { return !o.eligible(partition, m) }), others...)
}
