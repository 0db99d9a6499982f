package router

import (
	"math/bits"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// Table maps each partition of the key space to its owners. It is immutable.
type Table struct {
	memberSet           // the members that are not demoted; every index of a member refers to these
	demoted   memberSet // empty if there are no other members

	params      Params
	shift       uint8    // from a hash of 64 bits to a partition
	zones       []uint16 // by member, the index of its zone
	zoneCount   int
	bounds      []uint32 // by member, its capacity in partitions
	fingerprint Fingerprint
	placed      atomic.Pointer[placement] // nil until a table from WithLazy is first queried
	lazy        *lazyOwners               // nil unless created by WithLazy
	plan        *overlay                  // nil unless created by WithPlan
}

// placement records which member holds which partition. It is immutable.
type placement struct {
	counts     []uint32 // by member, the number of partitions that it holds
	primary    []uint16 // by partition, the index of its member; empty if there are no members
	rejections []rejection
}

// New returns the table for a set of members. The result depends neither on the order of the
// members nor on any earlier table. New does not keep the slice. Without members, no partition has
// an owner.
//
// New fails if a name is empty or duplicated, a weight is out of range, there are more than
// MaxMembers members, or [Params.Validate] fails.
//
// The time is proportional to members times partitions, at a few nanoseconds for each pair.
func New(members []Member, params Params) (*Table, error) {
	t, err := newTable(members, params)
	if err != nil {
		return nil, err
	}
	t.placed.Store(t.placeAll())
	return t, nil
}

// newTable returns a table whose owners are not computed yet.
func newTable(members []Member, params Params) (*Table, error) {
	if err := params.Validate(); err != nil {
		return nil, err
	}
	sorted, weights, err := normalise(members)
	if err != nil {
		return nil, err
	}
	t := &Table{params: params.WithDefaults()}
	t.memberSet = selectMembers(sorted, weights, false)
	t.demoted = selectMembers(sorted, weights, true)
	t.shift = uint8(64 - bits.TrailingZeros32(t.params.Partitions))
	t.zones, t.zoneCount = indexZones(t.members)
	t.fingerprint = fingerprint(sorted, weights, t.params)
	if len(sorted) > 0 {
		t.bounds = capacities(t.rank.weights, t.params)
	}
	return t, nil
}

// placeAll computes the owner of every partition from scratch.
func (t *Table) placeAll() *placement {
	p := &placement{}
	if len(t.members) > 0 {
		p.primary, p.rejections = match(&t.rank, t.bounds, t.params.Partitions)
		p.count(len(t.members))
	}
	return p
}

func (p *placement) count(members int) {
	p.counts = make([]uint32, members)
	for _, m := range p.primary {
		p.counts[m]++
	}
}

// place returns the placement of the table, and computes it first if necessary.
func (t *Table) place() *placement {
	if p := t.placed.Load(); p != nil {
		return p
	}
	return t.computeLazy()
}

// indexZones numbers the zones of the members in order of appearance. It returns the number of each
// member's zone, and how many zones there are.
func indexZones(members []Member) ([]uint16, int) {
	known := make(map[string]uint16)
	zones := make([]uint16, len(members))
	for i, m := range members {
		zone, ok := known[m.Zone]
		if !ok {
			zone = uint16(len(known))
			known[m.Zone] = zone
		}
		zones[i] = zone
	}
	return zones, len(known)
}

// Partition returns the partition of a key: the leading bits of its xxhash64.
func (t *Table) Partition(key string) uint32 {
	return uint32(xxhash.Sum64String(key) >> t.shift)
}

// PartitionBytes is Partition for a key in a byte slice. It does not keep the slice.
func (t *Table) PartitionBytes(key []byte) uint32 {
	return uint32(xxhash.Sum64(key) >> t.shift)
}

// Owner returns the name of the primary owner of a partition. It is empty if the table has no
// members or no such partition.
func (t *Table) Owner(partition uint32) string {
	primary := t.place().primary
	if uint64(partition) >= uint64(len(primary)) {
		return ""
	}
	return t.members[primary[partition]].Name
}

// Lookup returns the partition of a key and the name of its primary owner,
// which is empty if the table has no members.
func (t *Table) Lookup(key string) (partition uint32, owner string) {
	partition = t.Partition(key)
	return partition, t.Owner(partition)
}

// Len returns the number of members, including the demoted ones.
func (t *Table) Len() int { return len(t.members) + len(t.demoted.members) }

// Params returns the parameters, with zeros replaced by the defaults.
func (t *Table) Params() Params { return t.params }

// Members returns all members sorted by name, with rounded weights. The slice is a copy that the
// caller owns.
func (t *Table) Members() []Member {
	all := slices.Concat(t.members, t.demoted.members)
	if len(t.demoted.members) > 0 {
		slices.SortFunc(all, byName)
	}
	return all
}

func byName(a, b Member) int { return strings.Compare(a.Name, b.Name) }

// Member returns the named member, with its rounded weight, and whether it exists.
func (t *Table) Member(name string) (Member, bool) {
	if i, ok := t.find(name); ok {
		return t.members[i], true
	}
	if i, ok := t.demoted.find(name); ok {
		return t.demoted.members[i], true
	}
	return Member{}, false
}

// Has reports whether the table has a member of that name, which may be demoted.
func (t *Table) Has(name string) bool {
	_, ok := t.Member(name)
	return ok
}

// Capacity returns the largest number of partitions that a member may hold: partitions * weight /
// total weight * (1 + slack), rounded to the nearest and at least 1. If these bounds do not add up
// to all partitions, they are rounded up instead. Capacity returns 0 for a name that is demoted or not in the
// table.
func (t *Table) Capacity(name string) int {
	i, ok := t.find(name)
	if !ok {
		return 0
	}
	return int(t.bounds[i])
}

// Owned returns the partitions whose primary owner is the named member, in ascending order. It
// returns nil for a name that is demoted or not in the table. The caller owns the slice.
func (t *Table) Owned(name string) []uint32 {
	i, ok := t.find(name)
	if !ok {
		return nil
	}
	place := t.place()
	owned := make([]uint32, 0, place.counts[i])
	for p, m := range place.primary {
		if int(m) == i {
			owned = append(owned, uint32(p))
		}
	}
	return owned
}

// find returns the index of the named member, and whether it exists.
func (s *memberSet) find(name string) (int, bool) {
	return slices.BinarySearchFunc(s.members, name, func(m Member, name string) int {
		return strings.Compare(m.Name, name)
	})
}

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
	const perMember = 48 + 8 + 4 + 2 + 4 + 4 // Member, seed, weight, zone, bound, count
	const perRejection = 8
	p := t.place()
	return 2*len(p.primary) + perRejection*len(p.rejections) + perMember*t.Len()
}
