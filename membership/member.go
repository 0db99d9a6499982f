package membership

import (
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Health is the state of a member according to the cluster.
type Health uint8

// The healths, with memberlist's numbers on the wire.
const (
	HealthAlive   Health = iota // it answers
	HealthSuspect               // it did not answer a probe and has not refuted that yet
	HealthDead                  // it did not refute the suspicion in time
	HealthLeft                  // it announced that it leaves
)

var healthNames = [...]string{"alive", "suspect", "dead", "left"}

// String returns "alive", "suspect", "dead" or "left".
func (h Health) String() string {
	if int(h) < len(healthNames) {
		return healthNames[h]
	}
	return fmt.Sprintf("health(%d)", uint8(h))
}

// MarshalText implements encoding.TextMarshaler.
func (h Health) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// Member is one process of the cluster as this node knows it.
type Member struct {
	Name   string
	Addr   netip.AddrPort // UDP and TCP
	Zone   string
	Weight float64
	State  State  // what the member says about itself
	Boot   uint64 // a different boot id under the same name means a different process
	// Health is exact in the result of Cluster.Members. In a Snapshot, which holds the members that
	// are alive or suspect, it is always HealthAlive.
	Health Health
	// Incarnation counts the refutations and updates of this process. It is 0 in a Snapshot.
	Incarnation uint32
	Protocol    uint16
	Params      TableParams
	// Services are what the member serves, besides the mesh's own methods.
	Services Services
	// AppUnhealthy is shown to operators. It does not affect ownership.
	AppUnhealthy bool
	// Since is when this node learned of this process. For a member that is dead or left, it is
	// when this node learned of its end. It is zero if this node does not remember.
	Since time.Time
	// PacketsLost means that UDP packets from the reporting node do not reach this member, while
	// TCP works. It is false in a Snapshot.
	PacketsLost bool
}

// fnvOffset and fnvPrime are the constants of 64-bit FNV-1a.
const (
	fnvOffset = 14695981039346656037
	fnvPrime  = 1099511628211
)

// digest returns a hash of the member's name, its address and all that it publishes. It leaves out
// what only the observing node knows, such as Health.
func (m *Member) digest() uint64 {
	h := uint64(fnvOffset)
	for _, text := range [...]string{m.Name, m.Zone, string(m.Services)} {
		for i := range len(text) {
			h = (h ^ uint64(text[i])) * fnvPrime
		}
		h = (h ^ 0xff) * fnvPrime // no text contains this byte, so it marks where each one ends
	}
	addr := m.Addr.Addr().As16()
	for _, b := range addr {
		h = (h ^ uint64(b)) * fnvPrime
	}
	numbers := [...]uint64{
		uint64(m.Addr.Port()), math.Float64bits(m.Weight), uint64(m.State), m.Boot, uint64(m.Protocol),
		uint64(m.Params.Partitions), uint64(m.Params.SlackPermille),
	}
	for _, n := range numbers {
		h = (h ^ n) * fnvPrime
		h ^= h >> 32 // products carry upwards only
	}
	return h
}

func sortMembers(members []Member) {
	slices.SortFunc(members, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
}

// Snapshot is the set of live members at one moment, including this node until it has left. It is
// immutable: nobody may write to it.
type Snapshot struct {
	// Version numbers the snapshots of one Cluster, starting at 1. It is 0 before Start.
	Version uint64
	// Self is this node's name.
	Self string
	// Members are sorted by name, without duplicates.
	Members []Member
	// Digest is a hash of the members and all that they publish, including their boot ids and
	// addresses. Equal members have equal digests on every node, whatever the order in which the
	// node heard of them. Different members have equal digests with a probability of about 2^-64.
	//
	// A table's fingerprint does not include boot ids. So a restart changes Digest but not the
	// fingerprint.
	Digest uint64
}

// Find returns the member with this name, and whether there is one.
func (s *Snapshot) Find(name string) (Member, bool) {
	i, ok := slices.BinarySearchFunc(s.Members, name, func(m Member, name string) int {
		return strings.Compare(m.Name, name)
	})
	if !ok {
		return Member{}, false
	}
	return s.Members[i], true
}

// Names returns the names of the members, sorted, in a new slice.
func (s *Snapshot) Names() []string {
	names := make([]string, len(s.Members))
	for i, m := range s.Members {
		names[i] = m.Name
	}
	return names
}

// Changes come in bursts. So a snapshot waits until there was no change for publishQuiet, but no
// longer than publishMost. The cost of a snapshot, and of the table that is built from it, grows
// with the number of members. From publishMany members on, the waits grow as well. So a join of
// hundreds takes only a limited part of each node's time. With 1,000 members the waits are 100 and
// 500 ms, while the news itself takes seconds to spread.
const (
	publishQuiet = 5 * time.Millisecond
	publishMost  = 25 * time.Millisecond
	publishMany  = 50
)

// publishDelays returns the waits for a cluster of this size: the quiet time, and the longest wait.
func publishDelays(members int) (quiet, most time.Duration) {
	scale := max(1, float64(members)/publishMany)
	return time.Duration(float64(publishQuiet) * scale), time.Duration(float64(publishMost) * scale)
}

// publisher connects the callbacks with the goroutine that creates snapshots.
type publisher struct {
	snap    atomic.Pointer[Snapshot]
	changes chan struct{}
	flushes chan chan<- struct{}
}

func newPublisher() publisher {
	return publisher{changes: make(chan struct{}, 1), flushes: make(chan chan<- struct{})}
}

// poke signals that the roster has changed. It never blocks.
func (p *publisher) poke() {
	select {
	case p.changes <- struct{}{}:
	default:
	}
}

// Snapshot returns the latest view of the live members. It is never nil and costs one atomic load.
// It is shared, so the caller must not modify it.
func (c *Cluster) Snapshot() *Snapshot { return c.publish.snap.Load() }

// Sync returns when all that this node has heard about members so far is in Snapshot. OnChange may
// not have been called with it yet. Errors: ErrNotRunning, and that of ctx.
func (c *Cluster) Sync(ctx context.Context) error {
	done := make(chan struct{})
	select {
	case c.publish.flushes <- done:
	case <-ctx.Done():
		return ctx.Err()
	case <-c.ctx.Done():
		return ErrNotRunning
	}
	select {
	case <-done:
		return nil
	case <-c.ctx.Done():
		return ErrNotRunning
	}
}

func (c *Cluster) publishLoop() {
	for {
		var waiting []chan<- struct{}
		select {
		case <-c.publish.changes:
			waiting = c.coalesce()
		case w := <-c.publish.flushes:
			waiting = append(waiting, w)
		case <-c.ctx.Done():
			return
		}
		snap := c.publishSnapshot()
		for _, w := range waiting {
			close(w)
		}
		if snap != nil && c.cfg.Events.OnChange != nil {
			c.cfg.Events.OnChange(snap)
		}
	}
}

// coalesce waits for the end of a burst of changes. It ends early for a flush, and returns that
// flush's channel.
func (c *Cluster) coalesce() []chan<- struct{} {
	pause, longest := publishDelays(len(c.publish.snap.Load().Members))
	quiet, most := time.NewTimer(pause), time.NewTimer(longest)
	defer quiet.Stop()
	defer most.Stop()
	for {
		select {
		case <-c.publish.changes:
			quiet.Reset(pause)
		case w := <-c.publish.flushes:
			return []chan<- struct{}{w}
		case <-quiet.C:
			return nil
		case <-most.C:
			return nil
		case <-c.ctx.Done():
			return nil
		}
	}
}

// publishSnapshot publishes the roster if it differs from the last snapshot. It returns the new
// snapshot, or nil.
func (c *Cluster) publishSnapshot() *Snapshot {
	old := c.publish.snap.Load()
	members, digest := c.roster.snapshot()
	if old.Version > 0 && slices.Equal(old.Members, members) {
		return nil
	}
	snap := &Snapshot{Version: old.Version + 1, Self: c.cfg.Name, Members: members, Digest: digest}
	c.publish.snap.Store(snap)
	return snap
}
