//go:build !unix

package rawconn

import "net"

// TryWriter returns nil, because this platform has no non-blocking writes.
func TryWriter(net.Conn) func(a, b []byte) (int, error) { return nil }
