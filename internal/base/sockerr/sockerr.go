// Package sockerr classifies the errors of sockets alike on all systems.
package sockerr

import (
	"errors"
	"io"
	"slices"
	"syscall"
)

// Windows has its own numbers, which do not match the constants of package syscall.
const (
	wsaConnAborted = syscall.Errno(10053)
	wsaConnReset   = syscall.Errno(10054)
	wsaConnRefused = syscall.Errno(10061)
)

// IsRefused reports whether a dial was rejected: nothing listens at the address, or a firewall says so.
func IsRefused(err error) bool { return isAny(err, syscall.ECONNREFUSED, wsaConnRefused) }

// IsDropped reports whether the other side has closed or reset a connection.
func IsDropped(err error) bool {
	return isAny(err, io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE, wsaConnAborted, wsaConnReset)
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
