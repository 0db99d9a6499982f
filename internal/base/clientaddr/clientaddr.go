// Package clientaddr finds the address of a client whose request has passed through proxies.
package clientaddr

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Proxies are the networks whose X-Forwarded-For is trusted.
type Proxies []netip.Prefix

// Contains reports whether addr is a trusted proxy.
func (p Proxies) Contains(addr netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(addr) })
}

// Behind returns the client of a trusted peer, given the hops in its X-Forwarded-For. That is the last hop that is no
// trusted proxy, because the client can forge all earlier ones. A malformed hop ends the search at the proxy that added it.
func (p Proxies) Behind(peer netip.Addr, hops []string) netip.Addr {
	client := peer
	for _, hop := range slices.Backward(hops) {
		addr := Parse(hop)
		if !addr.IsValid() {
			break
		}
		if client = addr; !p.Contains(client) {
			break
		}
	}
	return client
}

// Parse returns the IP address in "ip" or "ip:port", or the zero value.
func Parse(text string) netip.Addr {
	text = strings.TrimSpace(text)
	host, _, err := net.SplitHostPort(text)
	if err != nil {
		host = strings.Trim(text, "[]")
	}
	addr, _ := netip.ParseAddr(host)
	return addr.Unmap().WithZone("")
}
