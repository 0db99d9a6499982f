package mux

import (
	"io"
	"net"
)

// closeAbruptly closes a connection without a goaway. A node resets it, because its peer would take an orderly
// close for the exit of its process; see Config.OnOrderlyClose. A client closes in order, so that its last one-way calls arrive.
func (ep *Endpoint) closeAbruptly(nc net.Conn) {
	if socket := socketOf(nc); socket != nil && ep.cfg.Name != "" {
		_ = socket.SetLinger(0)
	}
	closeAtOnce(nc)
}

// closeAtOnce closes what lies below TLS first. TLS would otherwise announce an orderly close, and wait for seconds if the
// peer does not read.
func closeAtOnce(nc net.Conn) {
	for below := nc; below != nil; below = unwrapOnce(below) {
		if secure, ok := below.(interface{ NetConn() net.Conn }); ok {
			_ = secure.NetConn().Close()
			break
		}
	}
	_ = nc.Close()
}

// unwrapOnce returns the connection that nc wraps, or nil.
func unwrapOnce(nc net.Conn) net.Conn {
	switch c := nc.(type) {
	case interface{ NetConn() net.Conn }:
		return c.NetConn()
	case interface{ Unwrap() net.Conn }:
		return c.Unwrap()
	}
	return nil
}

// isOrderlyClose reports whether err is the end of a direct connection, by a FIN that neither side has announced.
func (c *Conn) isOrderlyClose(err error) bool {
	isEOF := err == io.EOF || err == io.ErrUnexpectedEOF
	if !isEOF || c.carrier != nil || c.goaway.Load() || c.isClosed() {
		return false
	}
	// The kernel reports a reset only once. If a write has got that error, a read gets EOF too, but a shutdown fails.
	socket := socketOf(c.nc)
	return socket != nil && socket.CloseWrite() == nil
}

// resettable is a connection like net.TCPConn, whose Close sends a reset after SetLinger(0).
type resettable interface {
	net.Conn
	SetLinger(seconds int) error
	CloseWrite() error
}

// socketOf returns the socket below TLS and other wrappers, or nil if there is none, as for a relayed connection.
func socketOf(nc net.Conn) resettable {
	for ; nc != nil; nc = unwrapOnce(nc) {
		if socket, ok := nc.(resettable); ok {
			return socket
		}
	}
	return nil
}
