package sockaddr

import (
	"net/netip"
	"slices"
)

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
