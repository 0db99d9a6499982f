package transport

import (
	"context"
	"net/netip"
	"testing"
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
