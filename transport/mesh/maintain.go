package mesh

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// connActivity is what maintain needs to know of a connection. Times are in ticks of the endpoint,
// unless noted otherwise.
type connActivity struct {
	dialled    bool
	heard      atomic.Int64          // when bytes last arrived
	active     atomic.Int64          // when a call, or a part of one, was last sent or received, if maintain cannot see that itself
	readBuffer atomic.Int64          // size of the reader's buffer, in bytes
	why        atomic.Pointer[error] // this side sent a goaway for this reason and waits for the peer to close; nil: it did not
	heardAt    atomic.Int64          // when bytes last arrived, in time since the endpoint's start; grows whenever some arrive
	silent     atomic.Int64          // heardAt + 1 at the time when the peer was found silent; 0: it never was

	// The following fields are used only by maintain.
	probed int64  // when it last sent a ping; 0: bytes have arrived since
	issued uint64 // number of the last call made by this side
	placed int64  // value of active when the connection's place was last renewed
	parted int64  // when it sent a goaway; 0: never
}

// ticksPerKeepalive is how often maintain checks each connection in one keepalive interval.
const ticksPerKeepalive = 4

// maintain maintains all connections until stopped is closed. One goroutine serves all of them,
// because a timer for each would cost more than the connections.
func (ep *Endpoint) maintain(stopped <-chan struct{}) {
	defer ep.active.Done()
	ticker := time.NewTicker(ep.tickLength())
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-stopped:
			return
		}
		now := ep.tick.Add(1)
		for _, c := range ep.open() {
			c.maintain(now)
		}
	}
}

// open returns the open connections.
func (ep *Endpoint) open() []*Conn {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	return ep.openLocked()
}

func (ep *Endpoint) openLocked() []*Conn {
	conns := make([]*Conn, 0, len(ep.conns))
	for c := range ep.conns {
		conns = append(conns, c)
	}
	return conns
}

// maintain probes a silent connection, and ends one that does not answer or has been idle for too
// long. It releases buffers that are not needed, and drops calls whose bodies do not arrive.
func (c *Conn) maintain(now int64) {
	cfg := &c.ep.cfg
	if !c.probe(now) {
		return
	}
	if now-c.life.heard.Load() >= 2 {
		c.out.releaseBuffers()
		c.outCalls.releaseBuffers()
		c.inCalls.releaseBuffers()
		if c.life.readBuffer.Load() > minReadBuffer {
			_ = c.nc.SetReadDeadline(time.Now()) // makes the reader release its buffer
		}
	}
	for _, s := range c.inCalls.streams(c.outCalls.streams(nil)) {
		s.in.releaseBuffers()
	}
	tick := c.ep.tickLength()
	for _, id := range c.inCalls.stalled(now - int64((cfg.StallTimeout+tick-1)/tick)) {
		c.dropStalled(id)
	}
	c.endExpired(now)
	c.endIdle(now)
	c.renewPlace()
}

// tickLength returns the time between two ticks.
func (ep *Endpoint) tickLength() time.Duration { return ep.cfg.Keepalive / ticksPerKeepalive }

// probe sends a ping to a silent peer, and ends the connection if the last ping was not answered.
// It reports whether the connection is still open.
func (c *Conn) probe(now int64) bool {
	heard := c.life.heard.Load()
	switch {
	case c.life.probed > 0 && heard >= c.life.probed:
		c.life.probed = 0
	case c.life.probed > 0 && time.Duration(now-c.life.probed)*c.ep.tickLength() >= c.ep.cfg.KeepaliveTimeout:
		c.ep.stats.add(KeepaliveTimeouts, 1)
		c.fail(ErrKeepalive)
		return false
	case c.life.probed == 0 && now-heard >= ticksPerKeepalive:
		c.life.probed = now
		c.control(func(buf []byte) []byte { return wire.AppendPing(buf, 0) })
	}
	return true
}

// endIdle sends a goaway on a connection that has been idle for too long. The peer then closes it,
// as after any goaway. A call that crosses the goaway is certainly unsent, and one that arrived
// just before it is served. If the peer does not close within KeepaliveTimeout, this side does.
func (c *Conn) endIdle(now int64) {
	cfg := &c.ep.cfg
	last, unused := c.outCalls.issued(), c.unused()
	if last != c.life.issued || !unused {
		c.life.issued = last
		c.life.active.Store(now)
	}
	since := func(tick int64) time.Duration { return time.Duration(now-tick) * c.ep.tickLength() }
	switch {
	case !unused:
	case c.life.parted > 0:
		if since(c.life.parted) >= cfg.KeepaliveTimeout {
			c.fail(*c.life.why.Load())
		}
	case cfg.IdleTimeout > 0 && since(c.life.active.Load()) >= cfg.IdleTimeout && !c.goaway.Load():
		c.ep.stats.add(ConnsIdled, 1)
		c.retire(now, ErrIdle)
	}
}

// retire sends a goaway for a reason that the peer has not caused. The connection closes once no
// call is in flight. See endIdle.
func (c *Conn) retire(now int64, why error) {
	c.life.parted = now
	c.life.why.Store(&why)
	c.sendGoAway(why)
}

// unused reports whether no call is in flight in either direction.
func (c *Conn) unused() bool { return c.outCalls.count() == 0 && c.inCalls.empty() }

// dropStalled answers a call whose body has stopped arriving.
func (c *Conn) dropStalled(id uint64) {
	in := c.inCalls.drop(id)
	if in == nil {
		return
	}
	c.abandon(in)
	c.ep.stats.add(StreamsStalled, 1)
	c.control(func(buf []byte) []byte {
		return wire.AppendReply(buf, id, CodeDeadlineExceeded, refusal("the rest of the request did not come"))
	})
}

// pings has the pings that wait for their pong, and the budget for the peer's pings.
type pings struct {
	mu    sync.Mutex
	last  uint64
	waits map[uint64]chan struct{}

	// The following fields are used only by the reader: a token bucket that fills with time.
	tokens  int
	counted time.Time
}

const (
	// pingBurst is how many pings a peer may send at once. pingEvery is how long it then takes
	// until it may send another one.
	pingBurst = 200
	pingEvery = 20 * time.Millisecond
)

// pinged answers a ping. It returns ErrPingFlood if the peer has sent too many.
func (c *Conn) pinged(n uint64) error {
	p := &c.pings
	if refill := int(c.reader.now.Sub(p.counted) / pingEvery); refill > 0 {
		p.tokens = min(p.tokens+refill, pingBurst)
		p.counted = c.reader.now
	}
	if p.tokens == 0 {
		c.ep.stats.add(PingFloods, 1)
		return ErrPingFlood
	}
	p.tokens--
	c.control(func(buf []byte) []byte { return wire.AppendPong(buf, n) })
	return nil
}

// Ping measures the round-trip time to the peer's reader. A peer accepts up to 200 pings at once
// and 50 per second. It ends the connection if there are more.
func (c *Conn) Ping(ctx context.Context) (time.Duration, error) {
	n, pong := c.pings.add()
	defer c.pings.remove(n)
	start := time.Now()
	c.control(func(buf []byte) []byte { return wire.AppendPing(buf, n) })
	select {
	case <-pong:
		return time.Since(start), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-c.closed:
		return 0, unsent(ErrClosed)
	}
}

func (p *pings) add() (n uint64, pong <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waits == nil {
		p.waits = make(map[uint64]chan struct{})
	}
	p.last++
	ch := make(chan struct{}, 1)
	p.waits[p.last] = ch
	return p.last, ch
}

func (p *pings) remove(n uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waits, n)
}

// pong wakes the caller that waits for ping n, if there still is one. Number 0 is used by maintain.
func (p *pings) pong(n uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ch := p.waits[n]; ch != nil {
		delete(p.waits, n)
		ch <- struct{}{}
	}
}
