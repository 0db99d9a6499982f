package mesh

import (
	"fmt"
	"net"
)

// guest is a connection that somebody else has opened, as the set of these has it: to close it is
// to make room for another one.
type guest struct {
	net.Conn
	c *Conn
}

// Close implements net.Conn. The endpoint is about to add a connection and holds mu, which the end
// of this one needs.
func (g guest) Close() error {
	ep := g.c.ep
	ep.active.Add(1)
	go func() {
		defer ep.active.Done()
		g.c.makeRoom()
	}()
	return nil
}

// placeLocked registers an accepted connection. If there is no room, it closes an idle one. The
// error is ErrTooManyConns if all are in use.
func (ep *Endpoint) placeLocked(c *Conn) error {
	place, err := ep.guests.AdmitGuest(guest{c.nc, c}, func() bool { return !c.unused() })
	if err != nil {
		return fmt.Errorf("%w: %s has %d, all with calls under way", ErrTooManyConns, called(ep.cfg.Name), ep.cfg.MaxConns)
	}
	c.place = place
	return nil
}

// makeRoom ends a connection for another one.
func (c *Conn) makeRoom() {
	ep := c.ep
	ep.stats.add(ConnsDisplaced, 1)
	ep.crowd.Warn().Err(c.place.Displaced()).Msg("as many connections are open as may be: those idle for longest make room")
	why := fmt.Errorf("%w: %s has %d, and this one was idle for longest", ErrTooManyConns, called(ep.cfg.Name), ep.cfg.MaxConns)
	c.sendGoAway(why)
	c.cut(why)
}

// leave frees the place of a connection that has ended.
func (c *Conn) leave() {
	if c.place != nil {
		_ = c.place.Leave()
	}
}

// renewPlace notes that a connection was used since it was last looked at.
func (c *Conn) renewPlace() {
	if at := c.life.active.Load(); c.place != nil && at > c.life.placed {
		c.life.placed = at
		c.place.Touch()
	}
}
