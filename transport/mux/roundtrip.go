package mux

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/transport/internal/rtt"
)

// remotes holds what an endpoint has observed of other processes, by name. All connections to a process share that,
// so a new connection starts with what earlier ones have measured.
//
// Invariant: byName has an entry exactly while a Peer or an open connection uses it.
type remotes struct {
	mu      sync.Mutex
	byName  map[string]*remote
	overall rtt.Estimator // of the samples of all processes
}

// remote is guarded by remotes.mu.
type remote struct {
	name  string
	addr  string // of its latest Peer; empty if it had none
	peers int
	conns []*Conn // open, in either direction
	rtt   rtt.Estimator
}

// findLocked returns the entry of a process, and creates it if needed. A client has no name, so it shares nothing.
func (rs *remotes) findLocked(name string) *remote {
	r := rs.byName[name]
	if r == nil {
		r = &remote{name: name}
	}
	if name != "" {
		rs.byName[name] = r
	}
	return r
}

func (rs *remotes) dropIfUnusedLocked(r *remote) {
	if r.peers == 0 && len(r.conns) == 0 && rs.byName[r.name] == r {
		delete(rs.byName, r.name)
	}
}

func (rs *remotes) addPeer(name, addr string) *remote {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.findLocked(name)
	if moved := r.addr != "" && r.addr != addr; moved {
		r.rtt = rtt.Estimator{}
	}
	r.addr = addr
	r.peers++
	return r
}

func (rs *remotes) removePeer(r *remote) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r.peers--
	rs.dropIfUnusedLocked(r)
}

// addConn sets c.liveness.remote. The hello of an outbound connection is its first sample.
func (rs *remotes) addConn(c *Conn) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	name := c.peer.Name
	if c.carrier != nil {
		name = "" // It says nothing about the direct link, so it shares nothing.
	}
	c.liveness.remote = rs.findLocked(name)
	c.liveness.remote.conns = append(c.liveness.remote.conns, c)
	if c.dialled {
		rs.observeLocked(c.liveness.remote, c.liveness.helloTook)
	}
}

func (rs *remotes) removeConn(c *Conn) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r := c.liveness.remote; r != nil {
		r.conns = slices.DeleteFunc(r.conns, func(other *Conn) bool { return other == c })
		rs.dropIfUnusedLocked(r)
	}
}

func (rs *remotes) observe(r *remote, sample time.Duration) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.observeLocked(r, sample)
}

func (rs *remotes) observeLocked(r *remote, sample time.Duration) {
	r.rtt.Add(sample)
	rs.overall.Add(sample)
}

// inbound returns the direct connections that the process has dialed, and that accept new calls.
func (rs *remotes) inbound(r *remote) []*Conn {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.conns), func(c *Conn) bool { return c.dialled || !c.usable() })
}

// CalledAfter reports whether a frame has arrived after t on a direct connection that the peer has dialed.
func (p *Peer) CalledAfter(t time.Time) bool {
	since := int64(t.Sub(p.ep.start))
	return slices.ContainsFunc(p.ep.remotes.inbound(p.remote), func(c *Conn) bool { return c.LastActivity() > since })
}

// estimate returns a copy of the estimate of r, and that of all processes.
func (rs *remotes) estimate(r *remote) (own, overall rtt.Estimator) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return r.rtt, rs.overall
}

// ObserveRoundTrip adds a round trip that another protocol has measured to the estimate for the named peer. It
// ignores a name without a Peer or a connection.
func (ep *Endpoint) ObserveRoundTrip(name string, took time.Duration) {
	rs := &ep.remotes
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r := rs.byName[name]; r != nil {
		rs.observeLocked(r, took)
	}
}

// Latency is the network's part in the time that a peer takes to respond. It includes the delays of a busy process.
type Latency struct {
	RoundTrip time.Duration // the usual one
	Reply     time.Duration // the longest that a live peer is expected to take for one round trip
	Dial      time.Duration // the same for connecting and the handshakes
}

func (ep *Endpoint) latencyOf(e rtt.Estimator) Latency {
	handshakes := 2 // of TCP, and the hellos
	if ep.cfg.TLS != nil {
		handshakes++
	}
	return Latency{RoundTrip: e.Smoothed(), Reply: e.Timeout(1), Dial: e.Timeout(handshakes)}
}

// Latency returns the peer's measured latency. Until the first measurement, the peer counts as distant.
func (p *Peer) Latency() Latency {
	own, _ := p.ep.remotes.estimate(p.remote)
	return p.ep.latencyOf(own)
}

// LikelyLatency is like Latency, but until the first measurement the peer counts as being like the others. Use it
// where a timeout that is too short does no harm.
func (p *Peer) LikelyLatency() Latency {
	own, overall := p.ep.remotes.estimate(p.remote)
	if !own.Measured() {
		return p.ep.latencyOf(overall)
	}
	return p.ep.latencyOf(own)
}

// Silence returns the time since the latest frame from the peer's process with the given boot id, on any direct
// connection that is still open. Without one, it returns the longest duration.
func (p *Peer) Silence(boot uint64) time.Duration {
	rs := &p.ep.remotes
	rs.mu.Lock()
	defer rs.mu.Unlock()
	now := time.Since(p.ep.start)
	silence := time.Duration(math.MaxInt64)
	for _, c := range p.remote.conns {
		if c.peer.Boot == boot {
			silence = min(silence, now-time.Duration(c.LastActivity()))
		}
	}
	return silence
}
