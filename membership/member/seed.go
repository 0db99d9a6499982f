package member

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/meshnode/meshnode/membership/internal/endpoint"
)

// dnsPrefix is an optional prefix of a host name. It has no effect.
const dnsPrefix = "dns+"

// srvPrefix precedes the name of SRV records, as in Thanos and Mimir.
const srvPrefix = "dnssrv+"

// Seed is an address through which a node joins its cluster.
type Seed struct {
	// Host is an IP address or a DNS name. A name is resolved on every attempt, and each of its
	// addresses, except this node's own, is tried.
	Host string
	Port uint16 // 1 to 65535; 0 with IsSRV
	// IsSRV means that Host has SRV records, each with a host and a port.
	IsSRV bool
}

// ParseSeed parses "ip:port", "[ipv6]:port", "host:port", the equivalent "dns+host:port", or
// "dnssrv+name". The error wraps ErrSeed and is a single line.
func ParseSeed(text string) (Seed, error) {
	rest, mustBeName := strings.CutPrefix(text, dnsPrefix)
	bad := func(problem string) (Seed, error) {
		return Seed{}, fmt.Errorf("%w %q: %s", ErrSeed, text, problem)
	}
	if text == "" {
		return bad("it is empty, want host:port")
	}
	if name, isSRV := strings.CutPrefix(text, srvPrefix); isSRV {
		if name == "" || hostProblem(name, true) != "" {
			return bad("want the name of SRV records without a port, such as dnssrv+_mesh._tcp.example.com")
		}
		return Seed{Host: name, IsSRV: true}, nil
	}
	if addr, err := netip.ParseAddr(strings.Trim(rest, "[]")); err == nil && addr.Is6() && !strings.Contains(rest, "]:") {
		return bad("missing port, want [ip]:port")
	}
	host, port, err := net.SplitHostPort(rest)
	if err != nil {
		if !strings.Contains(rest, ":") {
			return bad("missing port, want host:port")
		}
		if ae, ok := errors.AsType[*net.AddrError](err); ok {
			return bad(ae.Err + ", want host:port")
		}
		return bad("want host:port")
	}
	n, err := strconv.ParseUint(port, 10, 16)
	switch {
	case host == "":
		return bad("missing host, want host:port")
	case port == "":
		return bad("missing port, want host:port")
	case err != nil || n == 0:
		return bad(fmt.Sprintf("port %q is not within 1 to 65535", port))
	}
	if problem := hostProblem(host, mustBeName); problem != "" {
		return bad(problem)
	}
	return Seed{Host: host, Port: uint16(n)}, nil
}

func hostProblem(host string, mustBeName bool) string {
	addr, err := netip.ParseAddr(host)
	switch {
	case err == nil && mustBeName:
		return "dns+ goes before a name, not before an IP address"
	case err == nil:
		return endpoint.AddrProblem(addr)
	case len(host) > 253:
		return "the host name has more than 253 characters"
	}
	for _, r := range host {
		if r <= ' ' || r > '~' || strings.ContainsRune(`/\,;@"'%+:[]`, r) {
			return fmt.Sprintf("%q is not valid in a host name", r)
		}
	}
	return ""
}

// String returns the text that ParseSeed reads.
func (s Seed) String() string {
	if s.IsSRV {
		return srvPrefix + s.Host
	}
	return net.JoinHostPort(s.Host, strconv.Itoa(int(s.Port)))
}

// IsName reports whether the seed's addresses come from DNS.
func (s Seed) IsName() bool {
	_, err := netip.ParseAddr(s.Host)
	return err != nil
}
