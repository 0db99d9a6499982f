package simnet

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Config describes a network. Rules can change it later.
type Config struct {
	// Seed determines all random decisions.
	Seed uint64
	// Link is the default for each direction between two hosts.
	Link Link
	// Grain rounds the arrival times of datagrams up to a multiple of it. Simultaneous arrivals are
	// cheaper to simulate. Zero means no rounding.
	Grain time.Duration
	// Trace is called for each event, one at a time. It must return quickly and must not use the
	// network. It may be nil.
	Trace func(Event)
}

type Event struct {
	At       time.Time
	Kind     string
	From, To string // host names
	Seq      uint64 // of the packet on its link, or of the segment in its direction of the stream
	Size     int    // bytes
	Sum      uint32 // CRC-32 of the bytes; 0 if there are none
}

const (
	EventPacket  = "packet"  // a datagram was sent
	EventLost    = "lost"    // a datagram was lost
	EventFull    = "full"    // a datagram was dropped by a full queue
	EventSegment = "segment" // bytes were written to a stream
	EventDial    = "dial"    // a connection was attempted
	EventRefused = "refused" // a connection was refused because nothing listens there
	EventReset   = "reset"   // a stream was reset
	EventHost    = "host"    // a host changed state; To names the transition
)

// Net is a simulated network. Create it with New. Its methods are safe for concurrent use.
//
// Invariant: hosts are never removed. byAddr holds each host under its current and former
// addresses, so that data sent to an old address is lost and not misdelivered. stalled holds the
// pipes that have segments awaiting retransmission.
type Net struct {
	cfg Config

	mu      sync.Mutex
	byAddr  map[netip.Addr]*Host
	byName  map[string]*Host
	names   map[string]dnsRecord
	links   map[linkKey]*link
	rules   []activeRule
	ruleID  RuleID
	version int    // of rules
	pipes   uint64 // pipes created so far
	stalled map[*pipe]struct{}
}

// dnsRecord is the simulated DNS answer for a host name.
type dnsRecord struct {
	addrs []netip.Addr
	delay time.Duration
	err   error
}

func New(cfg Config) *Net {
	return &Net{
		cfg: cfg, byAddr: map[netip.Addr]*Host{}, byName: map[string]*Host{}, names: map[string]dnsRecord{}, links: map[linkKey]*link{},
		stalled: map[*pipe]struct{}{},
	}
}

// Host adds a host, which is down until it is booted. Names and addresses must be unique. Host
// panics if either is taken.
func (n *Net) Host(name string, addr netip.Addr) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	if other := n.byAddr[addr]; other != nil {
		panic(fmt.Sprintf("simnet: %s is the address of %s", addr, other.name))
	}
	if n.byName[name] != nil {
		panic(fmt.Sprintf("simnet: there is a host %s already", name))
	}
	h := &Host{net: n, name: name, addr: addr, hash: hashOf(name)}
	n.byAddr[addr] = h
	n.byName[name] = h
	return h
}

func hashOf(name string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // cannot fail
	return mix(h.Sum64())
}

func (n *Net) Hosts() []*Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.SortedFunc(maps.Values(n.byName), func(a, b *Host) int { return cmp.Compare(a.name, b.name) })
}

// SetName sets the DNS answer for a host name: these addresses, after a delay. If err is not nil,
// lookups fail with it instead.
func (n *Net) SetName(host string, delay time.Duration, err error, addrs ...netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[host] = dnsRecord{addrs: slices.Clone(addrs), delay: delay, err: err}
}

// traceLocked reports an event to Config.Trace. The caller holds mu, which orders the events.
func (n *Net) traceLocked(kind string, from, to string, seq uint64, b []byte) {
	if n.cfg.Trace == nil {
		return
	}
	n.cfg.Trace(Event{At: time.Now(), Kind: kind, From: from, To: to, Seq: seq, Size: len(b), Sum: crc32.ChecksumIEEE(b)})
}

// retryLocked resumes the stalled streams that are no longer blocked, in creation order to keep
// runs deterministic.
func (n *Net) retryLocked() {
	var unblocked []*pipe
	for p := range n.stalled {
		switch {
		case p.from.poweredOff: // the sender lost power and cannot retransmit
			p.powerOffLocked()
		case n.passesLocked(p):
			delete(n.stalled, p)
			unblocked = append(unblocked, p)
		}
	}
	slices.SortFunc(unblocked, func(a, b *pipe) int { return cmp.Compare(a.id, b.id) })
	for _, p := range unblocked {
		p.resumeLocked()
	}
}
