package transport_test

import (
	"context"
	"fmt"
	"log"
	"net/netip"

	"github.com/meshnode/meshnode/transport"
)

// hosts is the operating system's network, except that it knows some hosts itself.
type hosts struct {
	transport.Network
	known map[string]netip.Addr
}

// Resolve implements transport.Network.
func (h hosts) Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if addr, ok := h.known[host]; ok {
		return []netip.Addr{addr}, nil
	}
	return h.Network.Resolve(ctx, host)
}

// A script can replace a part of the network, such as the look-up of names. The configurations of
// nodes and clients take the result.
func ExampleNetwork() {
	var network transport.Network = hosts{transport.System(), map[string]netip.Addr{
		"seed.internal": netip.MustParseAddr("10.0.0.1"),
	}}
	for _, host := range []string{"seed.internal", "127.0.0.1"} {
		addrs, err := network.Resolve(context.Background(), host)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(host, addrs)
	}
	// Output:
	// seed.internal [10.0.0.1]
	// 127.0.0.1 [127.0.0.1]
}
