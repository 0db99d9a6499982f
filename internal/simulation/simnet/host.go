package simnet

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Host is a machine with one address and at most one process that uses it.
//
// Invariant: stack belongs to the running process and is nil while none runs. Whatever a former
// process still does has no effect, because its Stack is dead.
type Host struct {
	net  *Net
	name string
	hash uint64

	// Guarded by Net.mu:
	addr  netip.Addr
	stack *Stack
	dark  bool // powered off: it does not even refuse connections

	pace pace
}

// pace controls how fast a host processes what has arrived for it.
type pace struct {
	mu     sync.Mutex
	paused bool
	thaw   chan struct{} // closed by Resume; nil while the host runs
	slow   time.Duration // processing time per delivery
	free   time.Time     // when the last delivery is processed
	bytes  Traffic
}

// Traffic counts what a host has sent.
type Traffic struct {
	Packets, PacketBytes uint64 // datagrams
	GossipBytes          uint64 // on streams whose first byte is 244, as memberlist's is
	MeshBytes            uint64 // on other streams
	GossipStreams        uint64 // gossip streams that the host opened
}

// Name returns the host's name.
func (h *Host) Name() string { return h.name }

// Addr returns the host's address.
func (h *Host) Addr() netip.Addr {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.addr
}

// Traffic returns what the host has sent so far.
func (h *Host) Traffic() Traffic {
	h.pace.mu.Lock()
	defer h.pace.mu.Unlock()
	return h.pace.bytes
}

// Running reports whether a process runs on the host.
func (h *Host) Running() bool {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.runningLocked()
}

func (h *Host) runningLocked() bool { return h.stack != nil }

// Boot starts a process on the host and returns its network. If a process is still running, Boot
// kills it first.
func (h *Host) Boot() *Stack {
	h.Kill()
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.dark = false
	s := &Stack{
		host: h, listeners: map[uint16]*listener{}, packets: map[uint16]*packetConn{}, conns: map[*conn]struct{}{},
		port: firstEphemeral, addr: h.addr,
	}
	h.stack = s
	h.net.noteLocked(EventHost, h.name, "boot", 0, nil)
	h.net.retryLocked()
	return s
}

// Move changes the host's address. It panics if a process runs on the host, or if the address is
// taken or invalid.
func (h *Host) Move(addr netip.Addr) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if other := h.net.byAddr[addr]; other != nil && other != h || h.stack != nil || !addr.IsValid() {
		panic("simnet: move of a running host, or to a taken address")
	}
	h.addr = addr
	h.net.byAddr[addr] = h
}

// Kill ends the process. Its streams are reset, and packets to it are lost.
func (h *Host) Kill() { h.end(false) }

// PowerOff turns the machine off. Its peers get no notice.
func (h *Host) PowerOff() { h.end(true) }

func (h *Host) end(dark bool) {
	h.net.mu.Lock()
	s := h.stack
	h.stack = nil
	h.dark = h.dark || dark
	if s != nil {
		kind := "kill"
		if dark {
			kind = "power off"
		}
		h.net.noteLocked(EventHost, h.name, kind, 0, nil)
	}
	h.net.mu.Unlock()
	if s != nil {
		s.end(!dark)
	}
	h.Resume() // after the end, so that a frozen process does nothing more
}

// Pause freezes the process at its next use of the network, until Resume.
func (h *Host) Pause() { h.setPaused(true, "pause") }

// Resume makes a paused process continue.
func (h *Host) Resume() { h.setPaused(false, "resume") }

// Paused reports whether the host is paused.
func (h *Host) Paused() bool {
	h.pace.mu.Lock()
	defer h.pace.mu.Unlock()
	return h.pace.paused
}

func (h *Host) setPaused(paused bool, what string) {
	h.pace.mu.Lock()
	changed := h.pace.paused != paused
	h.pace.paused = paused
	switch {
	case changed && paused:
		h.pace.thaw = make(chan struct{})
	case changed:
		close(h.pace.thaw)
		h.pace.thaw = nil
	}
	h.pace.mu.Unlock()
	if !changed {
		return
	}
	h.net.mu.Lock()
	h.net.noteLocked(EventHost, h.name, what, 0, nil)
	var doors []*timedCond
	if h.stack != nil {
		doors = h.stack.doorsLocked()
	}
	h.net.mu.Unlock()
	for _, d := range doors {
		d.wake()
	}
}

// SetSlow sets how long the host works on each packet and segment it receives. Zero restores full
// speed.
func (h *Host) SetSlow(d time.Duration) {
	h.pace.mu.Lock()
	defer h.pace.mu.Unlock()
	h.pace.slow = d
}

// Work simulates an operation that takes the process some time. It waits while the host is frozen,
// and then for the delay of a slow host.
func (h *Host) Work() {
	h.awaitThaw()
	if slow := h.Slow(); slow > 0 {
		time.Sleep(slow)
	}
}

// awaitThaw waits while the host is frozen. Nothing interrupts it, because a frozen process notices
// nothing.
func (h *Host) awaitThaw() {
	for {
		h.pace.mu.Lock()
		thaw := h.pace.thaw
		h.pace.mu.Unlock()
		if thaw == nil {
			return
		}
		<-thaw
	}
}

// Slow returns how long the host works on each delivery.
func (h *Host) Slow() time.Duration {
	h.pace.mu.Lock()
	defer h.pace.mu.Unlock()
	return h.pace.slow
}

// stopped reports whether the host is frozen.
func (h *Host) stopped() bool {
	h.pace.mu.Lock()
	defer h.pace.mu.Unlock()
	return h.pace.paused
}

// admit reports whether the host can process a delivery now. If not, again is when to try again. A
// zero time means at the next wake.
func (h *Host) admit(now time.Time) (ok bool, again time.Time) {
	h.pace.mu.Lock()
	defer h.pace.mu.Unlock()
	switch {
	case h.pace.paused:
		return false, time.Time{}
	case h.pace.free.After(now):
		return false, h.pace.free
	}
	if h.pace.slow > 0 {
		h.pace.free = now.Add(h.pace.slow)
	}
	return true, time.Time{}
}

// count updates the host's traffic counters.
func (h *Host) count(add func(*Traffic)) {
	h.pace.mu.Lock()
	defer h.pace.mu.Unlock()
	add(&h.pace.bytes)
}

// firstEphemeral is the first port for outgoing streams.
const firstEphemeral = 32768

// Stack is the network of one process. It implements transport.Network.
//
// Invariant: a dead Stack stays dead and has no sockets, and everything on it fails with
// net.ErrClosed. All fields are guarded by Net.mu.
type Stack struct {
	host      *Host
	dead      bool
	listeners map[uint16]*listener
	packets   map[uint16]*packetConn
	conns     map[*conn]struct{}
	opened    []*conn // in the order of opening; some may be closed
	port      uint16  // the next port to hand out
	addr      netip.Addr
	dark      bool // the process ended because its machine lost power
}

// Host returns the host the process runs on.
func (s *Stack) Host() *Host { return s.host }

// Dead reports whether the process has ended.
func (s *Stack) Dead() bool {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	return s.dead
}

// end closes all sockets of the process. If polite is true, the kernel is still alive and notifies
// the other ends.
func (s *Stack) end(polite bool) {
	s.host.net.mu.Lock()
	s.dead, s.dark = true, !polite
	listeners, packets, conns := s.listeners, s.packets, s.conns
	s.listeners, s.packets, s.conns = nil, nil, nil
	opened := s.opened
	s.opened = nil
	s.host.net.mu.Unlock()
	for _, l := range listeners {
		l.shut(polite)
	}
	for _, p := range packets {
		p.shut()
	}
	for _, c := range opened {
		if _, open := conns[c]; open {
			c.abandon(polite)
		}
	}
}

// doorsLocked returns the doors at which the process's goroutines may wait.
func (s *Stack) doorsLocked() []*timedCond {
	var doors []*timedCond
	for _, l := range s.listeners {
		doors = append(doors, &l.timedCond)
	}
	for _, p := range s.packets {
		doors = append(doors, &p.timedCond)
	}
	for c := range s.conns {
		doors = append(doors, &c.in.timedCond, &c.out.timedCond)
	}
	return doors
}

// freePortLocked returns an unused port.
func (s *Stack) freePortLocked() uint16 {
	for {
		port := s.port
		if s.port++; s.port < firstEphemeral {
			s.port = firstEphemeral
		}
		if s.listeners[port] == nil && s.packets[port] == nil {
			return port
		}
	}
}

// keepLocked records an open stream and drops closed ones from opened.
func (s *Stack) keepLocked(c *conn) {
	s.conns[c] = struct{}{}
	if len(s.opened) > 64 && len(s.opened) > 2*len(s.conns) {
		s.opened = slices.DeleteFunc(s.opened, func(c *conn) bool { _, open := s.conns[c]; return !open })
	}
	s.opened = append(s.opened, c)
}
