package mux

import (
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/transport/internal/connerr"
)

// DialPolicy selects which paths Peer.Reach tries, and for how long.
type DialPolicy uint8

// The dial policies. Each includes the previous one.
const (
	DialBriefly DialPolicy = iota // wait for a direct dial as long as a live peer should need
	TryRelays                     // then look for a relay
	Persist                       // repeat both until the dial has failed, and no open connection can recover
)

// errSlowDial means that a dial has not completed in time. It continues, so a later call may use its connection.
var errSlowDial = errors.New("no response within the probe timeout")

// Reach is like Conn, but returns a relayed connection while there is no direct one. Without Config.Relays or
// Config.Liveness, it is the same as Conn. Its errors describe the direct dial.
func (p *Peer) Reach(ctx context.Context, policy DialPolicy) (*Conn, error) {
	if !p.ep.usesRelays() {
		return p.Conn(ctx)
	}
	timeout := max(p.ep.cfg.Liveness.After, p.LikelyLatency().Dial)
	earlierErr := p.dialError()
	for {
		if c := p.best(); c != nil {
			return c, nil
		}
		c, err := p.connWithin(ctx, timeout)
		if err == nil || policy == DialBriefly || ctx.Err() != nil || !relayMayHelp(err) {
			return c, err
		}
		_, _ = p.relayedPeer().Conn(ctx)
		if c := p.best(); c != nil {
			return c, nil
		}

		isDialing := errors.Is(err, errSlowDial)
		if failure := p.dialError(); isDialing && failure != nil && failure != earlierErr {
			isDialing = false
			err = unsent(failure)
		}
		last := p.conn.Load()
		mayRecover := last != nil && !last.isClosed() && !last.goaway.Load()
		if policy != Persist || !isDialing && !mayRecover {
			return nil, err
		}
		if !isDialing && !pause.Sleep(ctx, timeout) {
			return nil, err
		}
	}
}

func (ep *Endpoint) usesRelays() bool { return ep.cfg.Relays != nil && ep.cfg.Liveness.After > 0 }

// relayMayHelp returns false if the peer itself has refused the connection, or this side has closed it.
func relayMayHelp(dialErr error) bool {
	_, refused := errors.AsType[*connerr.RefusedError](dialErr)
	return !errors.Is(dialErr, ErrClosed) && (!refused || errors.Is(dialErr, connerr.ErrWrongPeer))
}

func (p *Peer) connWithin(ctx context.Context, timeout time.Duration) (*Conn, error) {
	brief, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := p.Conn(brief)
	if err != nil && brief.Err() != nil && ctx.Err() == nil {
		err = unsent(errSlowDial)
	}
	return c, err
}

// best returns the direct connection if it accepts new calls, else the relayed one, else nil. With the relayed one, it
// also dials in the background, so that calls return to the direct link once that works. It never waits.
func (p *Peer) best() *Conn {
	if c := p.Current(); c != nil {
		return c
	}
	relayed := p.relayed.Load()
	if relayed == nil {
		return nil
	}
	c := relayed.Current()
	if c == nil {
		return nil
	}
	if last := p.conn.Load(); last != nil {
		last.retireIfUnresponsive() // If only one direction is cut, any frame would make it look usable again.
	}
	_, _ = p.startDial()
	return c
}

// Path describes the connections of one Peer. It is evidence, not a verdict: other connections to the process may work.
type Path struct {
	Conn         *Conn // the one that calls use, direct or relayed; nil if there is none
	DialFailed   bool  // the latest direct dial
	Unresponsive bool  // the latest direct connection has left a ping unanswered
}

// Path never waits. While calls cross a relay, it starts a direct dial in the background, as a call would.
func (p *Peer) Path() Path {
	last := p.conn.Load()
	return Path{Conn: p.best(), DialFailed: p.dialError() != nil, Unresponsive: last != nil && last.liveness.unresponsive()}
}

// DialAnew opens an additional connection, through a relay if calls use one. The caller must close it.
func (p *Peer) DialAnew(ctx context.Context) (*Conn, error) {
	if c, err := p.Reach(ctx, Persist); err == nil && c.carrier != nil {
		return p.relayedPeer().open(ctx)
	}
	return p.open(ctx)
}

// relayedPeer returns the handle that maintains p's relayed connection.
func (p *Peer) relayedPeer() *Peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return p // which fails with ErrClosed
	}
	if p.relayed.Load() == nil {
		p.relayed.Store(p.ep.newPeer(p.name, p.addr, p))
	}
	return p.relayed.Load()
}

// reroute reports whether the peer of an unresponsive connection answers on another one, or is gone. If not, it dials in the
// background.
func (c *Conn) reroute() bool {
	p := c.handle.Load()
	if p == nil || !c.ep.usesRelays() {
		return false
	}
	if p.ctx.Err() != nil { // The member is gone, and closing its handle has closed only the latest connection.
		return true
	}
	if best := p.best(); best != nil {
		return best != c
	}
	_, _ = p.startDial()
	_, _ = p.relayedPeer().startDial()
	return false
}
