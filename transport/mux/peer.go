package mux

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
)

const (
	minRedial = 20 * time.Millisecond
	maxRedial = 3 * time.Second

	// A search for a relay involves several members, and each one asks others.
	minRelayRedial = 100 * time.Millisecond
	maxRelayRedial = time.Second
)

// Peer maintains one connection to another process. It dials on first use and whenever the
// connection is unusable. Except for Redial, it runs one dial at a time, with jittered backoff.
//
// Invariant: no lock is held while dialling. Callers that need the connection in the meantime wait
// for the same dial.
type Peer struct {
	ep      *Endpoint
	name    string
	addr    string
	remote  *remote
	direct  *Peer                // nil unless this is the relayed handle of that Peer
	relayed atomic.Pointer[Peer] // see relayedPeer; nil until it is needed

	conn atomic.Pointer[Conn] // the latest connection; may be closed

	mu       sync.Mutex
	dialling chan struct{} // closed when the current dial completes; nil if there is none
	failures int           // consecutive failed dials
	lastErr  error         // of the last dial
	retryAt  time.Time     // end of the backoff
	closed   bool
	rand     *rand.Rand
	ctx      context.Context // for dials; canceled by Close
	cancel   context.CancelFunc
}

func (ep *Endpoint) Peer(name, addr string) *Peer { return ep.newPeer(name, addr, nil) }

func (ep *Endpoint) newPeer(name, addr string, direct *Peer) *Peer {
	p := &Peer{ep: ep, name: name, addr: addr, direct: direct, remote: ep.remotes.addPeer(name, addr)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	ep.mu.Lock()
	defer ep.mu.Unlock()
	ep.peerSeq++
	p.rand = rand.New(rand.NewPCG(ep.cfg.RandSeed, ep.peerSeq))
	if ep.peers == nil {
		p.closed = true
	} else {
		ep.peers[p] = struct{}{}
	}
	return p
}

func (p *Peer) Addr() string { return p.addr }

func (p *Peer) Name() string { return p.name }

// dialError returns the error of the last dial, or nil if there is a usable connection or no dial has
// failed. It never dials or blocks.
func (p *Peer) dialError() error {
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

func (p *Peer) Conn(ctx context.Context) (*Conn, error) {
	if c := p.Current(); c != nil {
		return c, nil
	}
	wait, err := p.startDial()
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

// Connect starts a dial unless there is a usable connection, or the backoff lasts. It does not wait.
func (p *Peer) Connect() { _, _ = p.startDial() }

// Redial returns a connection that accepts new calls, like Conn. But if there is none, it always
// dials: it ignores the backoff and does not wait for a dial already in flight. Use it to test
// liveness, not for ordinary calls.
func (p *Peer) Redial(ctx context.Context) (*Conn, error) {
	if c := p.Current(); c != nil {
		return c, nil
	}
	p.mu.Lock()
	p.retryAt = time.Time{}
	dialling := p.dialling != nil
	p.mu.Unlock()
	if !dialling { // Conn's dial outlives ctx, so the next caller can use it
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
	case late != nil: // the concurrent dial succeeded
		return late, nil
	default:
		return nil, unsent(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if c = p.adoptLocked(c); c == nil {
		return nil, unsent(ErrClosed)
	}
	return c, nil
}

// adoptLocked installs the newly dialled c and returns it. If another dial has succeeded in the
// meantime, it closes c and returns that connection. It returns nil if the peer is closed.
func (p *Peer) adoptLocked(c *Conn) *Conn {
	old := p.Current()
	switch {
	case p.closed:
		go c.Close()
		return nil
	case old != nil:
		go c.Close()
		return old
	}
	c.handle.Store(cmp.Or(p.direct, p))
	p.failures = 0
	p.lastErr = nil
	p.retryAt = time.Time{}
	if last := p.conn.Swap(c); last != nil {
		last.retireIfUnresponsive()
	}
	return c
}

// startDial starts a dial or joins the current one. wait is closed when the dial completes. It is
// nil if a usable connection already exists.
func (p *Peer) startDial() (wait <-chan struct{}, err error) {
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

// dial runs one dial. It is limited by DialTimeout, not by the context of the caller that started
// it.
func (p *Peer) dial(done chan struct{}) {
	c, err := p.open(p.ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	defer close(done)
	p.dialling = nil
	p.lastErr = err
	switch {
	case err == nil:
		if p.adoptLocked(c) == nil {
			p.lastErr = ErrClosed
		}
	case p.closed:
		p.lastErr = ErrClosed
	case p.Current() != nil: // Redial has connected in the meantime
		p.lastErr = nil
	default:
		delay := backoff.Delay(p.failures, minRedial, maxRedial)
		if p.direct != nil {
			delay = backoff.Delay(p.failures, minRelayRedial, maxRelayRedial)
		}
		p.retryAt = time.Now().Add(backoff.Jitter(delay, p.rand.Uint64()))
		p.failures++
	}
}

// open opens a new connection.
func (p *Peer) open(ctx context.Context) (*Conn, error) {
	if p.direct != nil {
		return p.ep.dialWith(ctx, p.connectThroughRelay, p.addr, p.name)
	}
	return p.ep.Dial(ctx, p.addr, p.name)
}

func (p *Peer) Close() { p.shutdown(func(c *Conn) { c.Close() }) }

func (p *Peer) Retire(ctx context.Context) { p.shutdown(func(c *Conn) { c.drain(ctx) }) }

func (p *Peer) shutdown(how func(*Conn)) {
	p.mu.Lock()
	wasOpen := !p.closed
	p.closed = true
	p.mu.Unlock()
	p.cancel()
	if wasOpen {
		p.ep.remotes.removePeer(p.remote)
	}
	p.ep.mu.Lock()
	delete(p.ep.peers, p)
	p.ep.mu.Unlock()
	if relayed := p.relayed.Load(); relayed != nil {
		relayed.shutdown(how)
	}
	if c := p.conn.Load(); c != nil {
		how(c)
	}
}
