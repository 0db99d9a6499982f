package simnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
)

const (
	// firstRetry is the initial SYN retransmission timeout. It doubles with each attempt.
	firstRetry = time.Second
	// dialTries is the number of connection attempts. They take 127 seconds in all, as on Linux.
	dialTries = 7
)

// Dial implements transport.Network. If either direction is blocked, it retries as TCP does until
// ctx is done, for about two minutes at most.
func (s *Stack) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, fmt.Errorf("dial tcp %s: %w", addr, err)
	}
	fail := func(err error) (net.Conn, error) {
		return nil, opError("dial", "tcp", nil, netAddr("tcp", to), err)
	}
	retry := firstRetry
	for range dialTries {
		s.host.awaitResume()
		a, err := s.attempt(to)
		if err != nil {
			return fail(err)
		}
		if !pause.Sleep(ctx, a.wait) {
			return fail(dialError(ctx.Err()))
		}
		if a.refused {
			return fail(os.NewSyscallError("connect", syscall.ECONNREFUSED))
		}
		if a.answered {
			c, err := s.connect(to, a.number)
			if err != nil {
				return fail(err)
			}
			if c != nil {
				s.host.awaitResume()
				return c, nil
			}
		}
		if !pause.Sleep(ctx, retry) {
			return fail(dialError(ctx.Err()))
		}
		retry *= 2
	}
	return fail(os.NewSyscallError("connect", syscall.ETIMEDOUT))
}

// timeoutError is the error of an operation that timed out. Like the one in package net, it matches
// context.DeadlineExceeded.
type timeoutError struct{}

func (timeoutError) Error() string { return "i/o timeout" }

func (timeoutError) Timeout() bool   { return true }
func (timeoutError) Temporary() bool { return true }

func (timeoutError) Is(target error) bool {
	return target == context.DeadlineExceeded || target == os.ErrDeadlineExceeded
}

func dialError(err error) error {
	if err == context.DeadlineExceeded {
		return timeoutError{}
	}
	return err
}

type attempt struct {
	wait     time.Duration // a round trip, if there is an answer
	answered bool
	refused  bool   // by Link.RefuseDials
	number   uint64 // of this attempt on its link
}

// attempt simulates a SYN and returns whether and when it is answered.
func (s *Stack) attempt(to netip.AddrPort) (attempt, error) {
	n := s.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if s.dead {
		return attempt{}, net.ErrClosed
	}
	host := n.byAddr[to.Addr()]
	if host == nil || host.addr != to.Addr() {
		return attempt{}, nil
	}
	there := n.linkLocked(s.host, host)
	back := n.linkLocked(host, s.host)
	there.conns++
	number := there.conns
	n.traceLocked(EventDial, s.host.name, host.name, number, nil)
	lost := chance(there.rules.Loss, roll(there.hash, number, rollOpenLoss)) ||
		chance(back.rules.Loss, roll(back.hash, number, rollAcceptLoss))
	if there.rules.RefuseDials && !there.rules.Cut {
		n.traceLocked(EventRefused, s.host.name, to.String(), 0, nil)
		return attempt{wait: there.rules.Latency.Draw(roll(there.hash, number, rollOpen)), refused: true}, nil
	}
	if lost || there.rules.NoDials || host.poweredOff || !n.openLocked(s.host, host) || !n.openLocked(host, s.host) {
		return attempt{}, nil
	}
	wait := there.rules.Latency.Draw(roll(there.hash, number, rollOpen)) +
		back.rules.Latency.Draw(roll(back.hash, number, rollAccept))
	return attempt{wait: wait, answered: true, number: number}, nil
}

// connect creates the stream for an answered attempt, or fails if nothing listens or the link refuses it. It returns nil,
// nil for a retry: the backlog is full, or the host has moved or lost power.
func (s *Stack) connect(to netip.AddrPort, number uint64) (net.Conn, error) {
	n := s.host.net
	n.mu.Lock()
	host := n.byAddr[to.Addr()]
	switch {
	case s.dead:
		n.mu.Unlock()
		return nil, net.ErrClosed
	case host.addr != to.Addr() || host.poweredOff:
		n.mu.Unlock()
		return nil, nil
	}
	var l *listener
	if host.stack != nil {
		l = host.stack.listeners[to.Port()]
	}
	rules := n.linkLocked(s.host, host).rules // They may have changed since the attempt began.
	if l == nil || rules.RefuseDials {
		n.traceLocked(EventRefused, s.host.name, to.String(), 0, nil)
		n.mu.Unlock()
		return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
	}
	near, far := n.pairLocked(s, l.stack, netip.AddrPortFrom(s.host.addr, s.freePortLocked()), to, number)
	s.conns = append(s.conns, near)
	l.stack.conns = append(l.stack.conns, far)
	n.mu.Unlock()
	if rules.CloseDials {
		far.abandon(kernelCloses)
		return near, nil
	}
	if !l.offer(far) {
		far.abandon(vanishes)
		near.abandon(vanishes)
		return nil, nil
	}
	return near, nil
}

func (s *Stack) Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	s.host.awaitResume()
	n := s.host.net
	n.mu.Lock()
	answer, ok := n.names[host]
	dead := s.dead
	n.mu.Unlock()
	switch {
	case dead:
		return nil, opError("lookup", "udp", nil, nil, net.ErrClosed)
	case !pause.Sleep(ctx, answer.delay):
		err := dialError(ctx.Err())
		return nil, &net.DNSError{UnwrapErr: err, Err: err.Error(), Name: host, IsTimeout: err == timeoutError{}}
	case !ok:
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	case answer.err != nil:
		return nil, &net.DNSError{Err: answer.err.Error(), Name: host, IsTemporary: true}
	}
	return slices.Clone(answer.addrs), nil
}

// ResolveSRV finds nothing, because the simulated DNS has only addresses.
func (s *Stack) ResolveSRV(_ context.Context, name string) ([]*net.SRV, error) {
	return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

func (s *Stack) Source(context.Context, netip.AddrPort) (netip.Addr, error) {
	return s.host.Addr(), nil
}

func (s *Stack) HostAddrs() ([]netip.Addr, error) { return []netip.Addr{s.host.Addr()}, nil }

// backlog is the length of the accept queue. Further connection attempts are not answered.
const backlog = 256

type listener struct {
	timedCond
	stack   *Stack
	addr    netip.AddrPort
	waiting []*conn
	closed  bool
}

// bindLocked checks an address to listen on and returns it with the host's IP and a nonzero port.
// taken reports whether a port is already bound.
func (s *Stack) bindLocked(network, addr string, taken func(uint16) bool) (netip.AddrPort, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return at, fmt.Errorf("listen %s %s: %w", network, addr, err)
	}
	fail := func(err error) (netip.AddrPort, error) {
		return at, opError("listen", network, nil, netAddr(network, at), err)
	}
	switch {
	case s.dead:
		return fail(net.ErrClosed)
	case !at.Addr().IsUnspecified() && at.Addr() != s.host.addr:
		return fail(os.NewSyscallError("bind", syscall.EADDRNOTAVAIL))
	case at.Port() == 0:
		at = netip.AddrPortFrom(at.Addr(), s.freePortLocked())
	case taken(at.Port()):
		return fail(os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	return netip.AddrPortFrom(s.host.addr, at.Port()), nil
}

func (s *Stack) Listen(_ context.Context, addr string) (net.Listener, error) {
	n := s.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	at, err := s.bindLocked("tcp", addr, func(port uint16) bool { return s.listeners[port] != nil })
	if err != nil {
		return nil, err
	}
	l := &listener{stack: s, addr: at}
	l.init()
	s.listeners[at.Port()] = l
	return l, nil
}

func (l *listener) Accept() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		switch {
		case l.closed:
			return nil, opError("accept", "tcp", l.Addr(), nil, net.ErrClosed)
		case len(l.waiting) > 0 && !l.stack.host.Paused():
			c := l.waiting[0]
			l.waiting = l.waiting[1:]
			return c, nil
		}
		l.waitLocked(time.Time{})
	}
}

func (l *listener) Close() error {
	n := l.stack.host.net
	n.mu.Lock()
	if l.stack.listeners[l.addr.Port()] == l {
		delete(l.stack.listeners, l.addr.Port())
	}
	n.mu.Unlock()
	if !l.shut(kernelResets) {
		return opError("close", "tcp", l.Addr(), nil, net.ErrClosed)
	}
	return nil
}

// shut closes the listener and reports whether it was still open. The streams
// in the accept queue end as how says.
func (l *listener) shut(how ending) bool {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return false
	}
	waiting := l.waiting
	l.closed = true
	l.waiting = nil
	l.stopLocked()
	l.mu.Unlock()
	for _, c := range waiting {
		c.abandon(how)
	}
	return true
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

// offer adds a stream to the accept queue. It returns false if the listener is closed or the queue
// is full.
func (l *listener) offer(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || len(l.waiting) >= backlog {
		return false
	}
	l.waiting = append(l.waiting, c)
	l.cond.Broadcast()
	return true
}
