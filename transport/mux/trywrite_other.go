//go:build !unix

package mux

import "net"

// tryWriter returns nil, because this platform has no non-blocking writes.
func tryWriter(net.Conn) func(a, b []byte) (int, error) { return nil }
