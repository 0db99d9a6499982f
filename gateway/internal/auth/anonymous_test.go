package auth

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/base/clientaddr"
)

func TestVisitorCannotChooseTheirAddress(t *testing.T) {
	cdn := clientaddr.Proxies{netip.MustParsePrefix("203.0.113.0/24")}
	for _, c := range []struct{ name, peer, headers, want string }{
		{"a direct visitor", "192.0.2.1:1", "198.51.100.1", "192.0.2.1"},
		{"an ingress", "10.0.0.1:1", "198.51.100.1, 192.0.2.1", "192.0.2.1"},
		{"a CDN", "203.0.113.1:1", "198.51.100.1, 192.0.2.1", "192.0.2.1"},
		{"both", "10.0.0.1:1", "198.51.100.1, 192.0.2.1, 203.0.113.1", "192.0.2.1"},
		{"several headers", "10.0.0.1:1", "198.51.100.1\n192.0.2.1\n203.0.113.1", "192.0.2.1"},
		{"a forged hop of the CDN", "10.0.0.1:1", "198.51.100.1, 203.0.113.1, 192.0.2.1", "192.0.2.1"},
		{"a private hop that is not listed", "10.0.0.1:1", "198.51.100.1, 10.0.0.2", "10.0.0.2"},
		{"a malformed hop", "10.0.0.1:1", "198.51.100.1, unknown, 203.0.113.1", "203.0.113.1"},
		{"ports", "[::ffff:10.0.0.1]:1", "[2001:db8::1]:80, 203.0.113.1:443", "2001:db8::/64"},
		{"no header", "10.0.0.1:1", "", "10.0.0.1"},
	} {
		credentials := Credentials{remoteAddr: c.peer, forwardedFor: strings.Split(c.headers, "\n")}
		if got := credentials.clientAddress(cdn); got != c.want {
			t.Errorf("%s: %s; want %s", c.name, got, c.want)
		}
	}
}
