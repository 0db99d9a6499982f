//go:build !linux || race || msan || asan

package rawconn

import "net"

// Wrap returns nc. Other systems have no raw system calls, and the race detector and the sanitizers would not see them.
func Wrap(nc net.Conn, _ *Guard) net.Conn { return nc }
