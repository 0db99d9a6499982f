package sockets

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSystemResolve(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "::1", "10.1.2.3"} {
		got, err := System().Resolve(context.Background(), host)
		if err != nil || len(got) != 1 || got[0] != netip.MustParseAddr(host) {
			t.Errorf("%s: %v, %v", host, got, err)
		}
	}
	got, err := System().Resolve(context.Background(), "localhost")
	if err != nil || len(got) == 0 {
		t.Errorf("localhost: %v, %v", got, err)
	}
	for _, addr := range got {
		if !addr.IsLoopback() || addr.Is4In6() {
			t.Errorf("localhost: %v", addr)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := System().Resolve(ctx, "no.such.host.invalid"); err == nil {
		t.Error("a name that cannot exist has an address")
	}
}

func TestWrapperResolvesSRV(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so that no query leaves the machine
	const name = "_mesh._tcp.no.such.host.invalid"

	_, err := struct{ Network }{System()}.ResolveSRV(ctx, name)
	if lookup, ok := errors.AsType[*net.DNSError](err); !ok || !strings.HasPrefix(lookup.Name, name) {
		t.Errorf("the system's network: got %v, want a failed lookup of %s", err, name)
	}
}

func TestHostAddrsHaveLoopback(t *testing.T) {
	if addrs, err := System().HostAddrs(); !slices.Contains(addrs, netip.MustParseAddr("127.0.0.1")) {
		t.Errorf("got %v, %v", addrs, err)
	}
}

// The context limits only Listen and Dial themselves, not the sockets that they return.
func TestSystemTCP(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ln, err := System().Listen(ctx, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	out, err := System().Dial(ctx, ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cancel()
	in, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	_, err = io.WriteString(out, "ping")
	if err = errors.Join(err, out.Close()); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(in); err != nil || string(got) != "ping" {
		t.Errorf("received %q, %v", got, err)
	}
	if _, err := System().Dial(ctx, ln.Addr().String()); !errors.Is(err, context.Canceled) {
		t.Errorf("dial with a canceled context: %v", err)
	}
}

func TestSystemUDP(t *testing.T) {
	conn, err := System().ListenPacket(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = conn.WriteTo([]byte("ping"), conn.LocalAddr())
	if err = errors.Join(err, conn.SetReadDeadline(time.Now().Add(20*time.Second))); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 16)
	n, from, err := conn.ReadFrom(buf)
	if err != nil || string(buf[:n]) != "ping" || from.String() != conn.LocalAddr().String() {
		t.Errorf("received %q from %v, %v", buf[:n], from, err)
	}
}

func TestSystemSource(t *testing.T) {
	resolver, to := System(), netip.MustParseAddrPort("127.0.0.1:7101")
	if got, err := resolver.Source(t.Context(), to); err != nil || got != to.Addr() {
		t.Errorf("source for %v: %v, %v", to, got, err)
	}
	if got, err := resolver.Source(t.Context(), netip.AddrPort{}); err == nil {
		t.Errorf("source for an invalid address: %v", got)
	}
}
