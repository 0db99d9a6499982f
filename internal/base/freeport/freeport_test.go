package freeport

import (
	"io"
	"net"
	"net/netip"
	"testing"
)

func mustReserve(t *testing.T, s *Set) netip.AddrPort {
	t.Helper()
	t.Cleanup(s.Release)
	addr, err := s.Reserve(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

// Without the locks, about 16 of 400 random ports would be duplicates.
func TestReservedPortsAreDistinctAndNotEphemeral(t *testing.T) {
	seen := map[netip.AddrPort]bool{}
	for range 400 {
		addr := mustReserve(t, new(Set))
		if seen[addr] || addr.Port() >= 32768 {
			t.Fatalf("%v is a duplicate, or ephemeral", addr)
		}
		seen[addr] = true
	}
	for addr := range seen {
		if err := Check(t.Context(), addr.String()); err != nil {
			t.Error(err)
		}
	}
}

func TestPortInUseIsNotReserved(t *testing.T) {
	for name, bind := range map[string]func(string) (io.Closer, error){
		"tcp": func(addr string) (io.Closer, error) { return net.Listen("tcp", addr) },
		"udp": func(addr string) (io.Closer, error) { return net.ListenPacket("udp", addr) },
	} {
		var s Set
		addr := mustReserve(t, &s)
		socket, err := bind(addr.String())
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		if s.Release(); s.reserve(t.Context(), addr.Port()) == nil {
			t.Errorf("reserved %v, which is bound for %s", addr, name)
		}
	}
}
