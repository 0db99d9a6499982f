//go:build !linux || !(amd64 || arm64) || race || msan || asan

package rawconn

import "net"

// Wrap returns nc. Only Linux on amd64 and arm64 gets raw system calls, and the race detector and the sanitizers would
// not see them.
func Wrap(nc net.Conn, _ *Guard) net.Conn { return nc }
