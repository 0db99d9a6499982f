package membership

import (
	"bytes"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// metaLimit is the maximum size of encoded metadata, in bytes.
const metaLimit = memberlist.MetaMaxSize

// MaxZone is the maximum length of a zone's name, in bytes. Of the 512 bytes for all metadata, it
// leaves 345 to the services of a member, which is room for 69.
const MaxZone = 128

// Limits of Meta.Weight.
const (
	minWeight = 0.1
	maxWeight = 100
)

// Meta is what every member publishes about itself, besides its name and address.
type Meta struct {
	Boot     uint64  // distinguishes two processes of one name; see NewBootID
	Zone     string  // the failure domain of the member, at most MaxZone bytes; may be empty
	Weight   float64 // share relative to others, 0.1 to 100; 0 means 1
	State    State
	Protocol uint16 // version of the mesh protocol
	Params   TableParams
	// Services are what the member serves, besides the mesh's own methods.
	Services Services
	// AppUnhealthy is shown to operators. It does not affect ownership.
	AppUnhealthy bool
}

// State is what a member publishes about its own readiness.
type State uint8

// The states. Readers must expect numbers that are not listed here.
const (
	// StateServing: the member owns its share of partitions.
	StateServing State = iota
	// StateDraining: the member finishes its current work and will leave. It should own nothing.
	// Once it was found dead in this state, the others do not take it back in another.
	StateDraining
	// StateJoining: the member has not found its cluster yet. It should own nothing.
	StateJoining
	// StateStandby: the member takes part in gossip and routes calls, but owns nothing and serves
	// no calls to rpc.Any. Its application has said that it cannot serve at present.
	StateStandby
	// StateObserver: like StateStandby, but permanently, as the member is not meant to serve.
	StateObserver
)

// StateOf returns the state that String calls so. It returns false if there is none.
func StateOf(name string) (State, bool) {
	for s := StateServing; s <= StateObserver; s++ {
		if s.String() == name {
			return s, true
		}
	}
	return 0, false
}

// String returns a word for the state.
func (s State) String() string {
	switch s {
	case StateServing:
		return "serving"
	case StateDraining:
		return "draining"
	case StateJoining:
		return "joining"
	case StateStandby:
		return "standby"
	case StateObserver:
		return "observer"
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// TableParams are the parameters of the ownership table. They must be the same in the whole
// cluster. A node with different ones is refused.
type TableParams struct {
	Partitions    uint32 // number of partitions of the key space
	SlackPermille uint16 // how far a member may exceed its share, in thousandths
}

// String returns both parameters in words.
func (p TableParams) String() string {
	return fmt.Sprintf("%d partitions with %d‰ slack", p.Partitions, p.SlackPermille)
}

// against describes how p differs from the parameters of this node.
func (p TableParams) against(own TableParams) string {
	var parts []string
	if p.Partitions != own.Partitions {
		parts = append(parts, fmt.Sprintf("%d partitions, this node %d", p.Partitions, own.Partitions))
	}
	if p.SlackPermille != own.SlackPermille {
		parts = append(parts, fmt.Sprintf("a slack of %d‰, this node %d‰", p.SlackPermille, own.SlackPermille))
	}
	return strings.Join(parts, "; ")
}

// Services is a set of services, as members gossip it: the ids of the services (wire.ServiceID),
// ascending, with serviceBytes bytes each. The last bit of each is 1 if the member has handlers for
// the service but cannot serve it now. The type is comparable, and its zero value is the empty set.
type Services string

const serviceBytes = 5

// ServicesOf returns the set of the services with these names.
func ServicesOf(names ...string) Services {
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

// WithDown returns the set with a mark at the services with these names: the member cannot serve
// them now. Names of other services have no effect.
func (s Services) WithDown(names ...string) Services {
	set := []byte(s)
	for _, name := range names {
		at := 0
		for id := range s.All() {
			if at += serviceBytes; id == wire.ServiceID(name) {
				set[at-1] |= 1
			}
		}
	}
	return Services(set)
}

// All returns an iterator over the ids in the set, ascending. With each comes whether the member
// can serve the service now.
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

// Len returns how many services are in the set.
func (s Services) Len() int { return len(s) / serviceBytes }

// Has reports whether the service with an id is in the set, and whether the member can serve it
// now.
func (s Services) Has(id uint64) (there, can bool) {
	for one, up := range s.All() {
		if one >= id {
			return one == id, one == id && up
		}
	}
	return false, false
}

// Valid reports whether s is a set: whole ids, ascending.
func (s Services) Valid() bool {
	last, first := uint64(0), true
	for id := range s.All() {
		if !first && id <= last {
			return false
		}
		last, first = id, false
	}
	return len(s)%serviceBytes == 0
}

// validate returns nil, or an ErrBadMeta that says what is wrong.
func (m *Meta) validate() error {
	if w := m.Weight; math.IsNaN(w) || w < minWeight || w > maxWeight {
		return fmt.Errorf("%w: weight %v is not within %v to %v", ErrBadMeta, w, minWeight, maxWeight)
	}
	if problem := zoneProblem(m.Zone); problem != "" {
		return fmt.Errorf("%w: %s", ErrBadMeta, problem)
	}
	if !m.Services.Valid() {
		return fmt.Errorf("%w: the services %x are no sorted set of ids", ErrBadMeta, string(m.Services))
	}
	return nil
}

// zoneProblem returns why a zone cannot have this name, or "" if it can.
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

// ownMeta is the metadata that this node publishes about itself.
type ownMeta struct {
	updating chan struct{} // one slot; its holder may gossip new metadata

	mu      sync.Mutex
	meta    Meta
	encoded []byte
}

func (o *ownMeta) init(meta Meta) error {
	o.updating = make(chan struct{}, 1)
	return o.set(meta)
}

func (o *ownMeta) set(meta Meta) error {
	encoded, err := meta.Encode()
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.meta, o.encoded = meta, encoded
	return nil
}

func (o *ownMeta) get() Meta {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.meta
}

// bytes returns the encoded metadata. The caller must not modify it.
func (o *ownMeta) bytes() []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.encoded
}

// SetState changes the state that this node publishes, for example to StateDraining. See
// UpdateMeta.
func (c *Cluster) SetState(s State) error {
	return c.UpdateMeta(func(m *Meta) { m.State = s })
}

// UpdateMeta changes this node's zone, weight, state or services and gossips the change. It ignores
// changes to the boot id, the protocol and the table parameters. It does not wait until the change
// has spread. Before Start it changes what Start publishes. Errors: ErrBadMeta, ErrMetaTooLarge,
// ErrLeft, ErrNotRunning after Stop.
func (c *Cluster) UpdateMeta(edit func(*Meta)) error {
	// Allow one update at a time, so that the last one to change the metadata is also the last one
	// to gossip it. This is a channel and not a mutex because memberlist blocks, if only for a
	// moment.
	c.own.updating <- struct{}{}
	defer func() { <-c.own.updating }()
	c.life.mu.Lock()
	phase, left := c.life.phase, c.life.leaving != nil
	c.life.mu.Unlock()
	switch {
	case phase == phaseStopped:
		return ErrNotRunning
	case left:
		return ErrLeft
	}
	old := c.own.get()
	meta := old
	edit(&meta)
	meta.Boot, meta.Protocol, meta.Params = old.Boot, old.Protocol, old.Params
	if meta == old {
		return nil
	}
	if err := c.own.set(meta); err != nil {
		return fmt.Errorf("membership: update: %w", err)
	}
	c.gossipMeta()
	return nil
}

// announce gossips the metadata again, with a new incarnation.
func (c *Cluster) announce() {
	c.own.updating <- struct{}{}
	defer func() { <-c.own.updating }()
	c.gossipMeta()
}

// maxUpdateTries bounds how often an update is made. A peer can push this node's incarnation to the
// end of its range, and memberlist then drops every update.
const maxUpdateTries = 100

// gossipMeta queues the metadata for gossip. The caller holds updating.
func (c *Cluster) gossipMeta() {
	for range maxUpdateTries {
		// Some time after a leave, memberlist forgets this node and cannot update it.
		_, list, err := c.running()
		if err != nil || c.hasLeft() {
			return
		}
		// The timeout limits the wait until the update is out, which nobody here needs. The error
		// says only that it is not out yet.
		_ = list.UpdateNode(time.Nanosecond)
		// memberlist picks the update's incarnation before it takes its lock. A refutation in
		// between repeats the old metadata with a higher one, and the update is dropped silently.
		if bytes.Equal(list.LocalNode().Meta, c.own.bytes()) {
			c.updates.add(metaChanged)
			return
		}
	}
}
