package mux

import (
	"errors"
	"fmt"
	"net"

	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/portmux"
)

// inboundConn adapts a Conn to the connection limiter, which calls Close to evict it.
type inboundConn struct {
	net.Conn
	c *Conn
}

// Close evicts the connection asynchronously, because the caller holds Endpoint.mu, which closing
// needs.
func (g inboundConn) Close() error {
	ep := g.c.ep
	ep.active.Add(1)
	go func() {
		defer ep.active.Done()
		g.c.evict()
	}()
	return nil
}

// admitLocked adds an inbound connection to the limiter, which may evict another one. It returns
// ErrTooManyConns if none can be evicted.
func (ep *Endpoint) admitLocked(c *Conn) error {
	entry, err := ep.inbound.TryAdd(inboundConn{c.nc, c}, func() bool { return !c.isIdle() })
	if err != nil {
		return fmt.Errorf("%w: %s has %d connections, all with calls in flight", connerr.ErrTooManyConns, describe(ep.cfg.Name), ep.cfg.MaxConns)
	}
	c.limiterEntry = entry
	return nil
}

// evict sends a goaway and closes the connection, aborting any calls, to make room for a new one.
func (c *Conn) evict() {
	ep := c.ep
	ep.stats.add(connsEvicted, 1)
	ep.evictLog.Warn().Err(c.limiterEntry.Evicted()).Msg("connection limit reached; evicting the least recently used")
	why := fmt.Errorf("%w: %s has %d connections, and evicted this one as the least recently used", connerr.ErrTooManyConns, describe(ep.cfg.Name), ep.cfg.MaxConns)
	c.sendGoAway(why)
	c.abort(why)
}

// refused counts and logs a connection that the port rejected.
func (ep *Endpoint) refused(r portmux.Refusal) {
	ep.stats.add(streamsRefused, 1)
	switch {
	case errors.Is(r.Err, connlimit.ErrEvicted):
		ep.logEviction(r.Err)
		return
	case r.Benign():
		ep.log.Debug().Err(r.Err).Stringer("remote", r.Remote).Msg("rejected connection")
		return
	case r.HTTP():
		ep.stats.add(httpRefused, 1)
	}
	ep.log.Warn().Err(r.Err).Stringer("remote", r.Remote).Str("kind", r.Protocol).Msg("rejected connection")
}

func (ep *Endpoint) logEviction(why error) {
	ep.stats.add(unauthenticatedEvicted, 1)
	ep.evictLog.Warn().Err(why).Msg("too many unauthenticated connections; evicting the least recently active")
}
