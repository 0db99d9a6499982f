package sockaddr

import (
	"errors"
	"net/netip"
)

type IfAddr struct{ SockAddr netip.Addr }

func NewIPAddr(text string) (netip.Addr, error) { return netip.ParseAddr(text) }

// IfByRFC matches all addresses. memberlist calls it only to warn about a public address, and
// simulated hosts have none.
func IfByRFC(_ string, addrs []IfAddr) (matched, remainder []IfAddr, err error) {
	return addrs, nil, nil
}

// GetPrivateIP always fails. Only memberlist's own transport calls it, which nodes do not use.
func GetPrivateIP() (string, error) { return "", errors.ErrUnsupported }
