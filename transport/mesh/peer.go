package mesh

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	minRedial = 20 * time.Millisecond
	maxRedial = 3 * time.Second
)

// Peer keeps one connection to one other process. It dials when the connection is first needed, and
// again after the connection has ended. It runs one dial at a time, with jittered backoff after
// dials that fail.
//
// Invariant: no lock is held while dialling. Callers that need the connection in the meantime wait
// for the same dial.
type Peer struct {
	ep   *Endpoint
	name string
	addr string

	conn atomic.Pointer[Conn] // the latest connection; may have ended

	mu       sync.Mutex
	dialling chan struct{} // closed when the dial in flight ends; nil: there is none
	failures int           // dials failed in a row
	lastErr  error         // of the last dial
	retryAt  time.Time     // no dial before
	closed   bool
	rand     *rand.Rand
	ctx      context.Context // of dials; ended by Close
	cancel   context.CancelFunc
}

// Peer returns a handle for the process called name at addr ("ip:port"). With an empty name, any
// process may answer there. Close the handle when it is no longer needed.
func (ep *Endpoint) Peer(name, addr string) *Peer {
	p := &Peer{ep: ep, name: name, addr: addr}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	ep.mu.Lock()
	defer ep.mu.Unlock()
	ep.dialN++
	p.rand = rand.New(rand.NewPCG(ep.cfg.RandSeed, ep.dialN))
	if ep.peers == nil {
		p.closed = true
	} else {
		ep.peers[p] = struct{}{}
	}
	return p
}

// Addr returns the peer's address, "ip:port".
func (p *Peer) Addr() string { return p.addr }

// Name returns the name that the peer must have. It may be empty.
func (p *Peer) Name() string { return p.name }

// Failing returns the error of the last dial, as long as there is no connection that accepts new
// calls. It returns nil if there is such a connection, or if none was dialled. It never dials or
// waits.
func (p *Peer) Failing() error {
	if p.Current() != nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lastErr
}

// Current returns the connection if it accepts new calls, else nil. It never dials or waits.
func (p *Peer) Current() *Conn {
	if c := p.conn.Load(); c != nil && c.usable() {
		return c
	}
	return nil
}

// Conn returns a connection that accepts new calls, and dials if there is none. A connection that
// ended right after its dial is returned all the same, and its calls are unsent.
//
// All errors are unsent (see IsUnsent). They are ErrBackoff with the last dial's error while the
// next dial has to wait, ErrClosed after Close, ctx's own, or the dial's own.
func (p *Peer) Conn(ctx context.Context) (*Conn, error) {
	if c := p.Current(); c != nil {
		return c, nil
	}
	wait, err := p.begin()
	if err != nil {
		return nil, unsent(err)
	}
	if wait != nil {
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, unsent(ctx.Err())
		}
		p.mu.Lock()
		err = p.lastErr
		p.mu.Unlock()
		if err != nil {
			return nil, unsent(err)
		}
	}
	return p.conn.Load(), nil
}

// Probe returns a connection that accepts new calls, like Conn. But if there is none, it always
// dials: it ignores the backoff and does not wait for a dial already in flight. Use it to test
// liveness, not for ordinary calls.
func (p *Peer) Probe(ctx context.Context) (*Conn, error) {
	if c := p.Current(); c != nil {
		return c, nil
	}
	p.mu.Lock()
	p.retryAt = time.Time{}
	underWay := p.dialling != nil
	p.mu.Unlock()
	if !underWay { // Conn's dial continues after ctx has ended, for the next caller
		return p.Conn(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	c, err := p.ep.Dial(ctx, p.addr, p.name)
	switch late := p.Current(); {
	case err == nil:
	case p.ctx.Err() != nil:
		return nil, unsent(ErrClosed)
	case late != nil: // from the other dial
		return late, nil
	default:
		return nil, unsent(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if c = p.takeLocked(c); c == nil {
		return nil, unsent(ErrClosed)
	}
	return c, nil
}

// takeLocked makes c, which was just dialled, the peer's connection. It returns the connection to
// use, which is another one if that came up in the meantime. It returns nil if the peer is closed.
func (p *Peer) takeLocked(c *Conn) *Conn {
	old := p.Current()
	switch {
	case p.closed:
		go c.Close()
		return nil
	case old != nil:
		go c.Close()
		return old
	}
	p.failures, p.lastErr, p.retryAt = 0, nil, time.Time{}
	if last := p.conn.Swap(c); last != nil {
		last.replace()
	}
	return c
}

// begin starts a dial or joins the one in flight. wait is closed when that dial ends. It is nil if
// a usable connection came up in the meantime.
func (p *Peer) begin() (wait <-chan struct{}, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, ErrClosed
	}
	if p.Current() != nil {
		return nil, nil
	}
	if p.dialling != nil {
		return p.dialling, nil
	}
	if wait := time.Until(p.retryAt); wait > 0 {
		return nil, fmt.Errorf("%w to %s: %w", ErrBackoff, p.addr, p.lastErr)
	}
	p.dialling = make(chan struct{})
	go p.dial(p.dialling)
	return p.dialling, nil
}

// dial runs one dial. The endpoint's DialTimeout bounds it, not the context of the caller that
// needed it first.
func (p *Peer) dial(done chan struct{}) {
	c, err := p.ep.Dial(p.ctx, p.addr, p.name)
	p.mu.Lock()
	defer p.mu.Unlock()
	defer close(done)
	p.dialling, p.lastErr = nil, err
	switch {
	case err == nil:
		if p.takeLocked(c) == nil {
			p.lastErr = ErrClosed
		}
	case p.closed:
		p.lastErr = ErrClosed
	case p.Current() != nil: // Ask has connected in the meantime
		p.lastErr = nil
	default:
		backoff := min(minRedial<<min(p.failures, 10), maxRedial)
		p.retryAt = time.Now().Add(backoff/2 + time.Duration(p.rand.Int64N(int64(backoff/2)+1)))
		p.failures++
	}
}

// Close ends the connection and any dial. In-flight calls fail.
func (p *Peer) Close() { p.end(func(c *Conn) { c.Close() }) }

// Retire lets the in-flight calls finish, then ends the connection. New calls are refused. If ctx
// ends first, the remaining calls are cut off.
func (p *Peer) Retire(ctx context.Context) { p.end(func(c *Conn) { c.drain(ctx) }) }

func (p *Peer) end(how func(*Conn)) {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.cancel()
	p.ep.mu.Lock()
	delete(p.ep.peers, p)
	p.ep.mu.Unlock()
	if c := p.conn.Load(); c != nil {
		how(c)
	}
}
