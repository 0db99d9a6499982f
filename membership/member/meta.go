package member

import (
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/transport/wire"
)

// metaLimit is memberlist's limit on encoded metadata, in bytes.
const metaLimit = 512

// MaxZone is the maximum length of a zone name in bytes. It leaves enough of the 512 bytes of
// metadata for 55 services.
const MaxZone = 128

const (
	minWeight = 0.1
	maxWeight = 100
)

// Meta is the metadata that each member publishes through gossip, in addition to its name and
// address.
type Meta struct {
	Boot     uint64  // distinguishes two processes of one name; see NewBootID
	Zone     string  // the failure domain of the member, at most MaxZone bytes; may be empty
	Weight   float64 // share relative to others, 0.1 to 100; 0 means 1
	State    State
	Protocol uint16 // version of the mesh protocol
	Params   TableParams
	// Services are the member's registered services, excluding the built-in ones.
	Services Services
	// AppUnhealthy is shown to operators. It does not affect ownership.
	AppUnhealthy bool
	// Deduplicated are those of Services that deduplicate calls, so that callers give each call an id.
	Deduplicated Services
	// Attributes belong to the layer above the mesh, which only carries them.
	Attributes string
	Placement  Placement
	Labels     Labels
	// LossPercent is 0 unless most of the member's links lose packets, and the other links of its peers do not. It is then the
	// share of its probes that get no answer, up to 100.
	LossPercent int
	// Level is what the member supports. At BaseLevel, the remaining fields are not sent.
	Level Level
	// Reasons says why State, Services or Demoted keep the member from serving.
	Reasons Reasons
	// Demoted are those of Services for which the member asks to be demoted; see router.Demotion.
	Demoted Services
	// HasState says that the member serves a service with a handoff or a shard group, so that a proof of its exit is of use.
	HasState bool
}

// Placement is a member's part in balancing and rollouts.
type Placement struct {
	Version   uint32 // placement.VersionID of its app
	Rebalance bool   // it may be the planner
	Digest    uint64 // of its plans, rollouts and registers, if it is one of the few members that announce it; otherwise 0
}

// TableParams are the parameters of the ownership table. They must be the same in the whole
// cluster. A node with different ones is refused.
type TableParams struct {
	Partitions    uint32 // number of partitions of the key space
	SlackPermille uint16 // how far a member may exceed its share, in thousandths
}

// Services is a set of services in its gossip encoding: ascending 5-byte ids (see wire.ServiceID).
// The lowest bit of an id is set if the member has handlers for the service but is temporarily
// unable to serve it. The type is comparable, and its zero value is the empty set.
type Services string

const serviceBytes = 5

func NewServices(names ...string) Services {
	ids := make([]uint64, len(names))
	for i, name := range names {
		ids[i] = wire.ServiceID(name)
	}
	slices.Sort(ids)
	set := make([]byte, 0, len(ids)*serviceBytes)
	for _, id := range slices.Compact(ids) {
		for shift := 8 * (serviceBytes - 1); shift >= 0; shift -= 8 {
			set = append(set, byte(id>>shift))
		}
	}
	return Services(set)
}

// WithDown returns a copy of s in which the named services are marked as unavailable. Names that
// are not in s are ignored.
func (s Services) WithDown(names ...string) Services {
	return s.WithAvailability(NewServices(names...), false)
}

// WithAvailability returns a copy of s in which the elements of subset are marked as available, or as unavailable.
func (s Services) WithAvailability(subset Services, available bool) Services {
	set := []byte(s)
	end := 0
	for id := range s.All() {
		end += serviceBytes
		switch found, _ := subset.Has(id); {
		case found && available:
			set[end-1] &^= 1
		case found:
			set[end-1] |= 1
		}
	}
	return Services(set)
}

// Filter returns the elements whose ids keep accepts.
func (s Services) Filter(keep func(id uint64) bool) (subset Services) {
	rest := s
	for id := range s.All() {
		if keep(id) {
			subset += rest[:serviceBytes]
		}
		rest = rest[serviceBytes:]
	}
	return subset
}

// All iterates over the ids in ascending order, each with whether the service is available.
func (s Services) All() iter.Seq2[uint64, bool] {
	return func(yield func(uint64, bool) bool) {
		for at := 0; at+serviceBytes <= len(s); at += serviceBytes {
			id := uint64(0)
			for i := range serviceBytes {
				id = id<<8 | uint64(s[at+i])
			}
			if !yield(id&^1, id&1 == 0) {
				return
			}
		}
	}
}

// Mask returns a bit for each element of s, the lowest bits first, which is set if subset has that element too.
func (s Services) Mask(subset Services) string {
	mask := make([]byte, s.MaskLen())
	i := 0
	for id := range s.All() {
		if found, _ := subset.Has(id); found {
			mask[i/8] |= 1 << (i % 8)
		}
		i++
	}
	return string(mask)
}

// MaskLen returns the length of the results of Mask, in bytes.
func (s Services) MaskLen() int { return (s.Len() + 7) / 8 }

// Select is the inverse of Mask. Missing bits count as 0. All elements of its result are available.
func (s Services) Select(mask string) Services {
	var subset []byte
	for i := range min(s.Len(), 8*len(mask)) {
		if mask[i/8]&(1<<(i%8)) != 0 {
			subset = append(subset, s[i*serviceBytes:][:serviceBytes]...)
			subset[len(subset)-1] &^= 1
		}
	}
	return Services(subset)
}

// HasName reports whether the set has the service with this name.
func (s Services) HasName(name string) bool {
	found, _ := s.Has(wire.ServiceID(name))
	return found
}

// Len returns the number of services.
func (s Services) Len() int { return len(s) / serviceBytes }

// Has reports whether the service with this id is in the set, and whether it is available.
func (s Services) Has(id uint64) (found, available bool) {
	for one, up := range s.All() {
		if one >= id {
			return one == id, one == id && up
		}
	}
	return false, false
}

// Valid reports whether s consists of complete ids in strictly ascending order.
func (s Services) Valid() bool {
	last := uint64(0)
	first := true
	for id := range s.All() {
		if !first && id <= last {
			return false
		}
		last, first = id, false
	}
	return len(s)%serviceBytes == 0
}

func (m *Meta) validate() error {
	if w := m.Weight; math.IsNaN(w) || w < minWeight || w > maxWeight {
		return fmt.Errorf("%w: weight %v is not within %v to %v", ErrBadMeta, w, minWeight, maxWeight)
	}
	if problem := zoneProblem(m.Zone); problem != "" {
		return fmt.Errorf("%w: %s", ErrBadMeta, problem)
	}
	if !m.Services.Valid() {
		return fmt.Errorf("%w: the services %x are not a sorted set of ids", ErrBadMeta, string(m.Services))
	}
	return nil
}

func zoneProblem(zone string) string {
	for _, r := range zone {
		if r < ' ' || r == 0x7f || r == '\uFFFD' {
			return fmt.Sprintf("zone %.256q holds %q", zone, r)
		}
	}
	if len(zone) > MaxZone {
		return zoneTooLong(zone)
	}
	return ""
}

func zoneTooLong(zone string) string {
	return fmt.Sprintf("the zone is %d bytes; the limit is %d", len(zone), MaxZone)
}

// bootRandomBits is the number of low bits in a boot id that are random. They distinguish two
// processes started in the same millisecond.
const bootRandomBits = 20

// NewBootID returns the boot id of a process that starts at now: Unix milliseconds in the upper 44
// bits and 20 random bits below. Of two boot ids the smaller one belongs to the process that
// started first, as far as their clocks agree. A boot id is never 0.
func NewBootID(now time.Time, rnd *rand.Rand) uint64 {
	ms := uint64(max(now.UnixMilli(), 1))
	return ms<<bootRandomBits | rnd.Uint64N(1<<bootRandomBits)
}

// BootTime returns the start time in a boot id, to the millisecond.
func BootTime(bootID uint64) time.Time {
	return time.UnixMilli(int64(bootID >> bootRandomBits))
}

// FormatBoot formats a boot id as it appears in admin replies.
func FormatBoot(boot uint64) string { return fmt.Sprintf("%016x", boot) }
