// Package endpoint validates the names and addresses of nodes.
package endpoint

import (
	"net/netip"
	"strings"

	"github.com/meshnode/meshnode/transport/wire"
)

// ValidName reports whether s is a valid node name. Slashes are forbidden because memberlist splits
// "name/address" at the first one.
func ValidName(s string) bool { return wire.ValidName(s) && !strings.Contains(s, "/") }

// ValidAddr reports whether a can be a node's advertised address.
func ValidAddr(a netip.AddrPort) bool { return a.Port() != 0 && AddrProblem(a.Addr()) == "" }

// AddrProblem returns why addr cannot be a node's address, or "" if it can.
func AddrProblem(addr netip.Addr) string {
	addr = addr.Unmap()
	switch {
	case !addr.IsValid():
		return "it is not an IP address"
	case addr.IsUnspecified():
		return "an unspecified address cannot be dialled"
	case addr.IsMulticast():
		return "a multicast address cannot identify a node"
	case addr == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		return "the broadcast address cannot identify a node"
	case addr.Is4() && (addr.As4()[0] == 0 || addr.As4()[0] >= 240):
		return "the address is reserved"
	case addr.Zone() != "":
		return "an IPv6 address with a zone is valid on only one host"
	}
	return ""
}

// Unmap returns a with an IPv4-mapped IPv6 address converted to IPv4, so that addresses compare
// equal regardless of their source.
func Unmap(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }
