package mux

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// connActivity tracks a connection's activity for keepalive and idle detection. Times are in
// endpoint ticks, unless noted otherwise.
type connActivity struct {
	dialled        bool
	lastReadTick   atomic.Int64          // when a frame last arrived
	active         atomic.Int64          // last call traffic that maintain cannot infer from the call tables
	readBuffer     atomic.Int64          // size of the reader's buffer, in bytes
	retireErr      atomic.Pointer[error] // the reason passed to retire; nil if the connection is not retiring
	lastRead       atomic.Int64          // like lastReadTick, but in ns since the endpoint's start; strictly increasing
	unresponsiveAt atomic.Int64          // lastRead + 1 when the peer was marked unresponsive; 0: never
	timedPingAt    atomic.Int64          // when the latest timed ping was sent, in ns since the endpoint's start
	helloTook      time.Duration         // the round trip of an outbound connection's hello

	// The following fields are used only by maintain.
	pingedAt  int64  // when the outstanding keepalive ping was sent; 0: none
	issued    uint64 // sequence number of the last outbound call
	touchedAt int64  // value of active at the last touchLimiter
	retiredAt int64  // when retire was called; 0: never
	syncedAt  int64  // when the peer's clock was last read
}

// ticksPerKeepalive is how often maintain checks each connection in one keepalive interval.
const ticksPerKeepalive = 4

// maintain runs periodic maintenance on all connections until stopped is closed. It is one
// goroutine per endpoint, because a timer per connection would cost more than the connection.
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
		ep.forgetLeases()
		for _, c := range ep.openConns() {
			c.maintain(now)
		}
	}
}

func (ep *Endpoint) openConns() []*Conn {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	return slices.Collect(maps.Keys(ep.conns))
}

// maintain runs one round of keepalive, certificate and idle checks. It also frees unused buffers
// and drops calls whose bodies have stalled.
func (c *Conn) maintain(now int64) {
	cfg := &c.ep.cfg
	if now-c.activity.syncedAt >= ticksPerKeepalive && c.syncClock() {
		c.activity.syncedAt = now
	}
	if !c.keepalive(now) {
		return
	}

	if now-c.activity.lastReadTick.Load() >= 2 {
		c.out.releaseBuffers()
		c.outCalls.releaseBuffers()
		c.inCalls.releaseBuffers()
		if c.activity.readBuffer.Load() > minReadBuffer {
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
	c.checkExpiry(now)
	c.checkIdle(now)
	c.touchLimiter()
}

func (ep *Endpoint) tickLength() time.Duration { return ep.cfg.Keepalive / ticksPerKeepalive }

// keepalive pings a silent peer, and closes the connection if the ping times out. It reports
// whether the connection is still open.
func (c *Conn) keepalive(now int64) bool {
	lastRead := c.activity.lastReadTick.Load()
	switch {
	case c.activity.pingedAt > 0 && lastRead >= c.activity.pingedAt:
		c.activity.pingedAt = 0
	case c.activity.pingedAt > 0 && time.Duration(now-c.activity.pingedAt)*c.ep.tickLength() >= c.ep.cfg.KeepaliveTimeout:
		c.ep.stats.add(keepaliveTimeouts, 1)
		c.fail(ErrKeepalive)
		return false
	case c.activity.pingedAt == 0 && now-lastRead >= ticksPerKeepalive:
		c.activity.pingedAt = now
		if c.activity.syncedAt != now { // Otherwise the grant of its renewal serves as the pong.
			c.control(func(buf []byte) []byte { return wire.AppendPing(buf, 0) })
		}
	}
	return true
}

// checkIdle sends a goaway once the connection has been idle for IdleTimeout. A call that crosses
// the goaway fails as unsent, and one that arrived before it is served. checkIdle also closes a
// connection that was retired at least KeepaliveTimeout ago, once no call is in flight.
func (c *Conn) checkIdle(now int64) {
	cfg := &c.ep.cfg
	last := c.outCalls.issued()
	unused := c.isIdle()
	if last != c.activity.issued || !unused {
		c.activity.issued = last
		c.activity.active.Store(now)
	}
	since := func(tick int64) time.Duration { return time.Duration(now-tick) * c.ep.tickLength() }
	switch {
	case !unused:
	case c.activity.retiredAt > 0:
		if since(c.activity.retiredAt) >= cfg.KeepaliveTimeout {
			c.fail(*c.activity.retireErr.Load())
		}
	case cfg.IdleTimeout > 0 && since(c.activity.active.Load()) >= cfg.IdleTimeout && !c.goaway.Load():
		c.ep.stats.add(connsIdled, 1)
		c.retire(now, connerr.ErrIdle)
	}
}

// retire starts a graceful close by sending a goaway. The connection closes once no call is in
// flight; see checkIdle.
func (c *Conn) retire(now int64, why error) {
	c.activity.retiredAt = now
	c.activity.retireErr.Store(&why)
	c.sendGoAway(why)
}

// isIdle reports whether no call is in flight in either direction.
func (c *Conn) isIdle() bool { return c.outCalls.count() == 0 && c.inCalls.empty() }

func (c *Conn) dropStalled(id uint64) {
	in := c.inCalls.drop(id)
	if in == nil {
		return
	}
	c.abandon(in)
	c.ep.stats.add(streamsStalled, 1)
	c.control(func(buf []byte) []byte {
		return wire.AppendReply(buf, id, codeDeadlineExceeded, refusalMeta("the rest of the request did not come"))
	})
}

// pings is a token bucket that rate-limits the pings of the peer. Only the reader uses it.
type pings struct {
	tokens  int
	counted time.Time
}

const (
	// A peer may send pingBurst pings at once, and then one per pingEvery.
	pingBurst = 200
	pingEvery = 20 * time.Millisecond
)

// handlePing answers a ping. It returns ErrPingFlood if the peer has sent too many.
func (c *Conn) handlePing(n uint64) error {
	err := c.countPing()
	if err == nil {
		c.control(func(buf []byte) []byte { return wire.AppendPong(buf, n) })
	}
	return err
}

// countPing takes a token for a frame that demands an answer.
func (c *Conn) countPing() error {
	p := &c.pings
	if refill := int(c.reader.now.Sub(p.counted) / pingEvery); refill > 0 {
		p.tokens = min(p.tokens+refill, pingBurst)
		p.counted = c.reader.now
	}
	if p.tokens == 0 {
		c.ep.stats.add(pingFloods, 1)
		return connerr.ErrPingFlood
	}
	p.tokens--
	return nil
}
