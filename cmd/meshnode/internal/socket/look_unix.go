//go:build unix

package socket

import (
	"net"
	"syscall"
)

// Look returns what can be read from a connection, without reading it.
func Look(conn net.Conn) Sight {
	from, ok := conn.(syscall.Conn)
	if !ok {
		return Quiet
	}
	raw, err := from.SyscallConn()
	if err != nil {
		return Gone
	}
	seen := Gone
	err = raw.Control(func(fd uintptr) { // Read would fail after a deadline
		n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		switch {
		case err == syscall.EAGAIN || err == syscall.EWOULDBLOCK:
			seen = Quiet
		case err == nil && n > 0 && !endsBehind(int(fd)):
			seen = HasData
		}
	})
	if err != nil { // this side has closed it
		return Gone
	}
	return seen
}
