package simnet

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"
)

// conn is one end of a stream. It implements net.Conn.
type conn struct {
	in, out       *pipe
	stack         *Stack
	local, remote netip.AddrPort
	resets        atomic.Bool // see SetLinger
}

// pairLocked creates both ends of a stream. number is that of its connection attempt on the link.
func (n *Net) pairLocked(a, b *Stack, at, to netip.AddrPort, number uint64) (near, far *conn) {
	there := n.pipeLocked(a, b, 2*number)
	back := n.pipeLocked(b, a, 2*number+1)
	there.back, back.back = back, there
	return &conn{in: back, out: there, stack: a, local: at, remote: to},
		&conn{in: there, out: back, stack: b, local: to, remote: at}
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.in.read(b)
	return n, c.wrap("read", err)
}

func (c *conn) Write(b []byte) (int, error) {
	n, err := c.out.write(b)
	return n, c.wrap("write", err)
}

// Close implements net.Conn. It does not block. The other end can still read what was written
// before. If data was left unread here, Close resets the stream instead, as TCP does, and the other
// end loses what it has not read yet.
func (c *conn) Close() error {
	c.untrack()
	unread, ok := c.in.closeReader()
	if !ok {
		return c.wrap("close", net.ErrClosed)
	}
	c.out.closeWriter(unread || c.resets.Load())
	return nil
}

// SetLinger is like that of net.TCPConn: after SetLinger(0), Close resets the stream.
func (c *conn) SetLinger(seconds int) error {
	c.resets.Store(seconds == 0)
	return nil
}

// CloseWrite closes the outgoing direction only.
func (c *conn) CloseWrite() error {
	if c.closed() {
		return c.wrap("close", net.ErrClosed)
	}
	c.out.closeWriter(false)
	return nil
}

// closed reports whether Close was called or the process has exited.
func (c *conn) closed() bool {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	return c.in.reader.closed
}

// ending is what the peer sees of a stream that no process has closed.
type ending uint8

const (
	vanishes     ending = iota // nothing, as after a power loss
	kernelResets               // a reset
	kernelCloses               // the end of the stream, or a reset if data was left unread, as on Linux
)

// abandon closes a stream whose process has exited or that was never accepted.
func (c *conn) abandon(how ending) {
	c.untrack()
	unread, _ := c.in.closeReader()
	if how == vanishes {
		c.out.powerOff()
		return
	}
	c.out.closeWriter(unread || how == kernelResets)
}

func (c *conn) untrack() {
	n := c.stack.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	c.stack.conns = slices.DeleteFunc(c.stack.conns, func(other *conn) bool { return other == c })
}

// wrap turns err into the error that package net would return.
func (c *conn) wrap(op string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return opError(op, "tcp", c.LocalAddr(), c.RemoteAddr(), err)
}

func (c *conn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.local) }

func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.setDeadline(c.in, &c.in.reader.deadline, t)
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.setDeadline(c.out, &c.out.writer.deadline, t)
}

func (c *conn) setDeadline(p *pipe, deadline *time.Time, t time.Time) error {
	if c.closed() {
		return c.wrap("set", net.ErrClosed)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	*deadline = t
	p.cond.Broadcast()
	return nil
}
