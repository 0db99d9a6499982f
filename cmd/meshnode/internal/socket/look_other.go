//go:build !unix

package socket

import "net"

// Look returns what can be read from a connection, without reading it. It cannot tell here, so a
// request may meet a connection that was just closed.
func Look(net.Conn) Sight { return Quiet }
