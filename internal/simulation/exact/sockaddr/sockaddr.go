package sockaddr

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// The errors of this package.
var (
	ErrAddress = errors.New("sockaddr: not an IP address")
	ErrRFC     = errors.New("sockaddr: no addresses known of this RFC")
)

// SockAddr is an address of any kind. In this package it is always an IPAddr.
type SockAddr interface {
	// String returns the text of the address.
	String() string
}

// IPAddr is an IPv4 or IPv6 address. An IPv4-mapped IPv6 address is stored as IPv4.
type IPAddr struct{ addr netip.Addr }

// String returns the address in the form that NewIPAddr parses.
func (a IPAddr) String() string { return a.addr.String() }

// NewIPAddr parses an IP address.
func NewIPAddr(text string) (IPAddr, error) {
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return IPAddr{}, fmt.Errorf("%w: %q", ErrAddress, text)
	}
	return IPAddr{addr.Unmap()}, nil
}

// IfAddr is an address of a network interface.
type IfAddr struct {
	SockAddr SockAddr
}

// IfAddrs are addresses of network interfaces.
type IfAddrs []IfAddr

// IfByRFC splits addrs into those in the blocks that an RFC lists and the others, each in the order
// of addrs. Only RFC "6890" is supported, which lists special-purpose addresses. The remaining
// addresses are public.
func IfByRFC(rfc string, addrs IfAddrs) (matched, remainder IfAddrs, err error) {
	if rfc != "6890" {
		return nil, nil, fmt.Errorf("%w: %q", ErrRFC, rfc)
	}
	for _, a := range addrs {
		if ip, ok := a.SockAddr.(IPAddr); ok && special(ip.addr) {
			matched = append(matched, a)
		} else {
			remainder = append(remainder, a)
		}
	}
	return matched, remainder, nil
}

// GetPrivateIP returns the first private IPv4 address (RFC 1918) of this host, or "" if it has
// none.
func GetPrivateIP() (string, error) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return "", err
	}
	for _, a := range addrs {
		prefix, err := netip.ParsePrefix(a.String())
		if err != nil {
			continue
		}
		if ip := prefix.Addr().Unmap(); ip.Is4() && ip.IsPrivate() {
			return ip.String(), nil
		}
	}
	return "", nil
}

// special reports whether ip is in a block listed by RFC 6890.
func special(ip netip.Addr) bool {
	return slices.ContainsFunc(blocks(), func(block string) bool {
		return netip.MustParsePrefix(block).Contains(ip.WithZone(""))
	})
}

// blocks returns the blocks of RFC 6890, sections 2.2.2 and 2.2.3. It omits blocks that lie within
// another one, and the block of IPv4-mapped IPv6 addresses, which IPAddr never contains.
func blocks() []string {
	return []string{
		"0.0.0.0/8",       // this host on this network
		"10.0.0.0/8",      // private use
		"100.64.0.0/10",   // shared address space
		"127.0.0.0/8",     // loopback
		"169.254.0.0/16",  // link local
		"172.16.0.0/12",   // private use
		"192.0.0.0/24",    // protocol assignments
		"192.0.2.0/24",    // documentation
		"192.88.99.0/24",  // 6to4 relays
		"192.168.0.0/16",  // private use
		"198.18.0.0/15",   // benchmarking
		"198.51.100.0/24", // documentation
		"203.0.113.0/24",  // documentation
		"240.0.0.0/4",     // reserved, and the limited broadcast
		"::1/128",         // loopback
		"::/128",          // unspecified
		"64:ff9b::/96",    // translation from IPv4
		"100::/64",        // discard only
		"2001::/23",       // protocol assignments, with Teredo, ORCHID and benchmarking
		"2001:db8::/32",   // documentation
		"2002::/16",       // 6to4
		"fc00::/7",        // unique local
		"fe80::/10",       // link local
	}
}
