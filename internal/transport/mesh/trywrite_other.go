//go:build !unix

package mesh

import "net"

// tryWriter returns nil, because this platform has no non-blocking writes.
func tryWriter(net.Conn) func(a, b []byte) (int, error) { return nil }
