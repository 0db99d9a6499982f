//go:build !unix

package mesh

import "net"

// tryWriter returns nil, because here every write waits until all bytes are taken.
func tryWriter(net.Conn) func(a, b []byte) (int, error) { return nil }
