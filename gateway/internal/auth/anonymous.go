package auth

import (
	"net/netip"
	"strings"

	"github.com/meshnode/meshnode/gateway/internal/quota"
	"github.com/meshnode/meshnode/internal/base/clientaddr"
	"github.com/meshnode/meshnode/rpc"
)

// anonymousOr returns the principal of a client without any credential if the policy has rules for those, or else refusal.
// Each address has the limits of one user.
func (a *Authenticator) anonymousOr(c *Credentials, refusal error) (Principal, error) {
	if c.Token != "" || !a.cfg.Policy.AdmitsAnonymous() {
		return Principal{}, refusal
	}
	address := c.clientAddress(a.cfg.TrustedProxies)
	return Principal{
		Identity: rpc.Identity{Name: rpc.Anonymous, Role: rpc.RoleUser, Claims: `{"address":"` + address + `"}`},
		Owner:    quota.Owner{Type: quota.User, Name: "\x00" + address}, // No user's name has a control character.
		policy:   a.cfg.Policy,
	}, nil
}

// ipv6Network is the length of the prefix that one subscriber of a provider gets, at least.
const ipv6Network = 64

// clientAddress returns the client's IPv4 address, or its IPv6 network. A peer on a private network is taken for a proxy
// even if it is not listed. An earlier hop is not, because the client itself may be on that network.
func (c *Credentials) clientAddress(proxies clientaddr.Proxies) string {
	addr := clientaddr.Parse(c.remoteAddr)
	if addr.IsLoopback() || addr.IsPrivate() || proxies.Contains(addr) {
		addr = proxies.Behind(addr, strings.Split(strings.Join(c.forwardedFor, ","), ","))
	}
	if addr.Is6() {
		return netip.PrefixFrom(addr, ipv6Network).Masked().String()
	}
	return addr.String()
}
