package simnet

import (
	"net/netip"
	"sync"
	"time"
)

// Host is a simulated machine with one address and at most one running process.
//
// Invariant: stack belongs to the running process and is nil if there is none. Goroutines of an
// earlier process have no effect on the network, because their Stack is dead.
type Host struct {
	net  *Net
	name string
	hash uint64

	// Guarded by Net.mu:
	addr       netip.Addr
	stack      *Stack
	poweredOff bool // powered off: it does not even refuse connections

	cpu cpu
}

// cpu models the processing speed of a host, which may be paused or slow. Its mutex also guards the
// traffic counters.
type cpu struct {
	mu        sync.Mutex
	resumed   chan struct{} // closed by Resume; nil while the host runs
	slow      time.Duration // processing time per delivery
	busyUntil time.Time     // when the host finishes processing the last delivery
	bytes     Traffic
}

type Traffic struct {
	Packets, PacketBytes uint64 // datagrams
	GossipBytes          uint64 // on streams whose first byte is 244, as memberlist's is
	MeshBytes            uint64 // on other streams
	GossipStreams        uint64 // gossip streams that the host opened
}

func (h *Host) Name() string { return h.name }

func (h *Host) Addr() netip.Addr {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.addr
}

func (h *Host) Traffic() Traffic {
	h.cpu.mu.Lock()
	defer h.cpu.mu.Unlock()
	return h.cpu.bytes
}

// Boot starts a process on the host and returns its network. If a process is still running, Boot
// kills it first.
func (h *Host) Boot() *Stack {
	h.Kill()
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.poweredOff = false
	s := &Stack{
		host: h, listeners: map[uint16]*listener{}, packets: map[uint16]*packetConn{},
		port: firstEphemeral, addr: h.addr,
	}
	h.stack = s
	h.net.traceLocked(EventHost, h.name, "boot", 0, nil)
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

// Kill kills the host's process, if any. Its streams are closed, or reset if they have unread data. Packets to it are lost.
func (h *Host) Kill() { h.terminate(false) }

// PowerOff turns the machine off. Unlike Kill, it does not end its streams.
func (h *Host) PowerOff() { h.terminate(true) }

func (h *Host) terminate(poweredOff bool) {
	h.net.mu.Lock()
	s := h.stack
	h.stack = nil
	h.poweredOff = h.poweredOff || poweredOff
	if s != nil {
		kind := "kill"
		if poweredOff {
			kind = "power off"
		}
		h.net.traceLocked(EventHost, h.name, kind, 0, nil)
	}
	h.net.mu.Unlock()
	if s != nil {
		s.closeAll(poweredOff)
	}
	h.Resume() // after closeAll, so that a paused process cannot send anything more
}

// Pause suspends the process at its next network operation, until Resume.
func (h *Host) Pause() { h.setPaused(true, "pause") }

func (h *Host) Resume() { h.setPaused(false, "resume") }

func (h *Host) Paused() bool {
	h.cpu.mu.Lock()
	defer h.cpu.mu.Unlock()
	return h.cpu.resumed != nil
}

func (h *Host) setPaused(paused bool, kind string) {
	h.cpu.mu.Lock()
	changed := (h.cpu.resumed != nil) != paused
	switch {
	case changed && paused:
		h.cpu.resumed = make(chan struct{})
	case changed:
		close(h.cpu.resumed)
		h.cpu.resumed = nil
	}
	h.cpu.mu.Unlock()
	if !changed {
		return
	}
	h.net.mu.Lock()
	h.net.traceLocked(EventHost, h.name, kind, 0, nil)
	var conds []*timedCond
	if h.stack != nil {
		conds = h.stack.condsLocked()
	}
	h.net.mu.Unlock()
	for _, d := range conds {
		d.wake()
	}
}

// SetSlow sets the host's processing delay for each packet and segment that it receives. Zero
// removes the delay.
func (h *Host) SetSlow(d time.Duration) {
	h.cpu.mu.Lock()
	defer h.cpu.mu.Unlock()
	h.cpu.slow = d
}

// Work simulates CPU work: it blocks while the host is paused, and then sleeps for the delay set by
// SetSlow.
func (h *Host) Work() {
	h.awaitResume()
	h.cpu.mu.Lock()
	slow := h.cpu.slow
	h.cpu.mu.Unlock()
	if slow > 0 {
		time.Sleep(slow)
	}
}

// awaitResume blocks while the host is paused. It cannot be cancelled, because a suspended process
// would not observe that.
func (h *Host) awaitResume() {
	for {
		h.cpu.mu.Lock()
		resumed := h.cpu.resumed
		h.cpu.mu.Unlock()
		if resumed == nil {
			return
		}
		<-resumed
	}
}

// admit reports whether the host can process a delivery now, and if so charges the SetSlow delay.
// If not, again is the time to retry; zero means after Resume.
func (h *Host) admit(now time.Time) (ok bool, again time.Time) {
	h.cpu.mu.Lock()
	defer h.cpu.mu.Unlock()
	switch {
	case h.cpu.resumed != nil:
		return false, time.Time{}
	case h.cpu.busyUntil.After(now):
		return false, h.cpu.busyUntil
	}
	if h.cpu.slow > 0 {
		h.cpu.busyUntil = now.Add(h.cpu.slow)
	}
	return true, time.Time{}
}

func (h *Host) count(add func(*Traffic)) {
	h.cpu.mu.Lock()
	defer h.cpu.mu.Unlock()
	add(&h.cpu.bytes)
}

// firstEphemeral is the first port for outgoing streams and for sockets bound to port 0.
const firstEphemeral = 32768

// Stack is the network stack of one process. It implements transport.Network.
//
// Invariant: a dead Stack stays dead and has no sockets, and all its operations fail with
// net.ErrClosed. All fields are guarded by Net.mu.
type Stack struct {
	host       *Host
	dead       bool
	listeners  map[uint16]*listener
	packets    map[uint16]*packetConn
	conns      []*conn // in the order of opening
	port       uint16  // the next port to hand out
	addr       netip.Addr
	poweredOff bool // the process exited because its machine lost power
}

func (s *Stack) Host() *Host { return s.host }

func (s *Stack) Dead() bool {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	return s.dead
}

// closeAll marks the stack dead and closes its sockets. Unless the machine is powered off, its kernel notifies the peers.
func (s *Stack) closeAll(poweredOff bool) {
	waiting, open := kernelResets, kernelCloses
	if poweredOff {
		waiting, open = vanishes, vanishes
	}
	s.host.net.mu.Lock()
	s.dead = true
	s.poweredOff = poweredOff
	listeners := s.listeners
	packets := s.packets
	conns := s.conns
	s.listeners = nil
	s.packets = nil
	s.conns = nil
	s.host.net.mu.Unlock()
	for _, l := range listeners {
		l.shut(waiting)
	}
	for _, p := range packets {
		p.shut()
	}
	for _, c := range conns {
		c.abandon(open)
	}
}

func (s *Stack) condsLocked() []*timedCond {
	var conds []*timedCond
	for _, l := range s.listeners {
		conds = append(conds, &l.timedCond)
	}
	for _, p := range s.packets {
		conds = append(conds, &p.timedCond)
	}
	for _, c := range s.conns {
		conds = append(conds, &c.in.timedCond, &c.out.timedCond)
	}
	return conds
}

// freePortLocked returns the next ephemeral port that no listener or datagram socket is bound to.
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
