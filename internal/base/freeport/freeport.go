// Package freeport reserves loopback ports for processes that bind them later, repeatedly, or never.
//
// Listening on port 0 and closing the listener is not enough, because the kernel may then assign that port to any
// other socket. So Reserve picks ports below the default ephemeral ranges. Each is even, and its lock is a UDP socket
// on the next port, which the kernel releases if the process dies.
package freeport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/transport/sockets"
)

const (
	// First is the lowest port that Reserve picks.
	First = 20_000
	last  = 29_999 // Kubernetes NodePorts start at 30000

	maxAttempts = 100
	dialTimeout = 100 * time.Millisecond
)

// Set holds reservations. Its zero value is empty. It is not safe for concurrent use.
//
// Invariant: no two Sets in one network namespace hold the same port, even in different processes.
type Set struct{ locks []io.Closer }

// Reserve returns an address on 127.0.0.1 that is free for TCP and UDP. No other Set returns it until Release,
// but any process can bind it.
func (s *Set) Reserve(ctx context.Context) (addr netip.AddrPort, err error) {
	for range maxAttempts {
		port := First + 2*rand.N[uint16]((last-First+1)/2) //nolint:forbidigo // the simulator has no real ports
		if err = s.reserve(ctx, port); err == nil {
			return loopback(port), nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("found no free port from %d to %d: %w", First, last, err)
}

func (s *Set) reserve(ctx context.Context, port uint16) error {
	return s.lock(ctx, port+1, func() error { return Check(ctx, loopback(port).String()) })
}

// ReserveTCP reserves a given port on 127.0.0.1 for TCP only. Its lock is the UDP port with the same number.
func (s *Set) ReserveTCP(ctx context.Context, port uint16) error {
	return s.lock(ctx, port, func() error { return checkTCP(ctx, loopback(port).String()) })
}

// lock binds a UDP port, and keeps it if check then succeeds.
func (s *Set) lock(ctx context.Context, port uint16, check func() error) error {
	socket, err := sockets.System().ListenPacket(ctx, loopback(port).String())
	if err != nil {
		return err
	}
	if err := check(); err != nil {
		return errors.Join(err, socket.Close())
	}
	s.locks = append(s.locks, socket)
	return nil
}

// Release ends all reservations of s.
func (s *Set) Release() {
	for _, lock := range s.locks {
		_ = lock.Close()
	}
	s.locks = nil
}

// Check returns an error unless addr can be bound now, for both TCP and UDP.
func Check(ctx context.Context, addr string) error {
	socket, err := sockets.System().ListenPacket(ctx, addr)
	if err != nil {
		return err
	}
	return errors.Join(socket.Close(), checkTCP(ctx, addr))
}

func checkTCP(ctx context.Context, addr string) error {
	l, err := sockets.System().Listen(ctx, addr)
	if err != nil {
		return err
	}
	if err := l.Close(); err != nil || runtime.GOOS == "linux" {
		return err
	}
	// On other systems, Listen succeeds beside a listener on all interfaces.
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if conn, err := sockets.System().Dial(ctx, addr); err == nil {
		return errors.Join(syscall.EADDRINUSE, conn.Close())
	}
	return nil
}

func loopback(port uint16) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port)
}
