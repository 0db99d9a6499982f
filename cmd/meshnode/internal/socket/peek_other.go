//go:build !unix

package socket

import "net"

// Peek always returns Idle on this platform, so a request may be written to a connection that the
// peer has just closed.
func Peek(net.Conn) State { return Idle }
