package memnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// Conn is one end of an in-memory connection.
type Conn struct {
	in, out       *pipe
	local, remote netip.AddrPort
}

func newPair(buffer int, a, b netip.AddrPort) (near, far *Conn) {
	there := makePipe(buffer)
	back := makePipe(buffer)
	return &Conn{back, there, a, b}, &Conn{there, back, b, a}
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) { return c.in.read(b) }

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) {
	n, err := c.out.write(b)
	if err == errPeerGone {
		c.in.reset()
	}
	return n, err
}

// Close closes both directions. If there are unread bytes, it resets the connection.
func (c *Conn) Close() error {
	unread, err := c.in.closeRead()
	if unread {
		c.out.reset()
	}
	c.out.closeWrite()
	return err
}

// CloseWrite closes only the outgoing direction.
func (c *Conn) CloseWrite() error {
	c.out.closeWrite()
	return nil
}

// Unread returns the number of bytes that have arrived and were not read yet.
func (c *Conn) Unread() int { return c.in.buffered() }

// Unacked returns the number of written bytes that the peer has not read yet.
func (c *Conn) Unacked() int { return c.out.buffered() }

// ResetIncoming discards the unread bytes, and fails reads and the peer's writes with ECONNRESET.
func (c *Conn) ResetIncoming() { c.in.reset() }

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.local) }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(&c.in.readBy, t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(&c.out.writeBy, t)
	return nil
}

var errPeerGone error = syscall.EPIPE

// pipe is one direction of a connection.
type pipe struct {
	mu       sync.Mutex
	changed  *sync.Cond
	buf      []byte
	limit    int
	noWriter bool // reads fail once buf is empty
	noReader bool // writes fail
	broken   error
	readBy   deadline
	writeBy  deadline
}

type deadline struct {
	timer  *time.Timer
	passed bool
}

func makePipe(limit int) *pipe {
	p := &pipe{limit: limit}
	p.changed = sync.NewCond(&p.mu)
	return p
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.noReader:
			return 0, net.ErrClosed
		case p.broken != nil:
			return 0, p.broken
		case p.readBy.passed:
			return 0, os.ErrDeadlineExceeded
		case len(p.buf) > 0:
			n := copy(b, p.buf)
			p.buf = append(p.buf[:0], p.buf[n:]...)
			p.changed.Broadcast()
			return n, nil
		case p.noWriter:
			return 0, io.EOF
		}
		p.changed.Wait()
	}
}

func (p *pipe) write(b []byte) (n int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.noWriter:
			return n, net.ErrClosed
		case p.broken != nil:
			return n, p.broken
		case p.noReader:
			return n, errPeerGone
		case p.writeBy.passed:
			return n, os.ErrDeadlineExceeded
		case n == len(b):
			return n, nil
		}
		if room := min(p.limit-len(p.buf), len(b)-n); room > 0 {
			p.buf = append(p.buf, b[n:n+room]...)
			n += room
			p.changed.Broadcast()
			continue
		}
		p.changed.Wait()
	}
}

// buffered returns how many bytes are written but not read yet.
func (p *pipe) buffered() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.buf)
}

func (p *pipe) closeRead() (unread bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.noReader {
		return false, net.ErrClosed
	}
	unread = len(p.buf) > 0
	p.noReader = true
	p.buf = nil
	p.stopTimersLocked()
	p.changed.Broadcast()
	return unread, nil
}

func (p *pipe) closeWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.noWriter = true
	p.stopTimersLocked()
	p.changed.Broadcast()
}

// reset discards the bytes in flight.
func (p *pipe) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broken = syscall.ECONNRESET
	p.buf = nil
	p.changed.Broadcast()
}

func (p *pipe) stopTimersLocked() {
	for _, d := range []*deadline{&p.readBy, &p.writeBy} {
		if d.timer != nil {
			d.timer.Stop()
		}
	}
}

func (p *pipe) setDeadline(d *deadline, t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
	}
	d.timer = nil
	d.passed = false
	if t.IsZero() || p.noReader || p.noWriter {
		return
	}
	wait := time.Until(t)
	if wait <= 0 {
		d.passed = true
		p.changed.Broadcast()
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(wait, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if d.timer == timer {
			d.passed = true
			p.changed.Broadcast()
		}
	})
	d.timer = timer
}
