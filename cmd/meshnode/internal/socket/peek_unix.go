//go:build unix

package socket

import (
	"net"
	"syscall"
)

// Peek returns the state of conn without blocking or consuming data. A connection without a file
// descriptor is reported as Idle.
func Peek(conn net.Conn) State {
	from, ok := conn.(syscall.Conn)
	if !ok {
		return Idle
	}
	raw, err := from.SyscallConn()
	if err != nil {
		return Closed
	}
	state := Closed
	err = raw.Control(func(fd uintptr) { // Read would fail after a deadline
		n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		switch {
		case err == syscall.EAGAIN || err == syscall.EWOULDBLOCK:
			state = Idle
		case err == nil && n > 0 && !peerClosed(int(fd)):
			state = HasData
		}
	})
	if err != nil { // closed locally
		return Closed
	}
	return state
}
