package advertise

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/transport"
)

// routed is a network with names, and with a source for some destinations.
type routed struct {
	transport.Network
	names   map[string][]netip.Addr
	sources map[string]string // by destination, without its port
	host    []string          // the addresses of the interfaces
}

func (r routed) HostAddrs() (addrs []netip.Addr, _ error) {
	for _, text := range r.host {
		addrs = append(addrs, netip.MustParseAddr(text))
	}
	return addrs, nil
}

var errNoRoute = errors.New("no route")

func (r routed) Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if ips, ok := r.names[host]; ok {
		return ips, nil
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	return nil, errNoRoute
}

func (r routed) Source(_ context.Context, to netip.AddrPort) (netip.Addr, error) {
	if from, ok := r.sources[to.Addr().String()]; ok {
		return netip.ParseAddr(from)
	}
	return netip.Addr{}, errNoRoute
}

// A node that listens on all addresses advertises the address from which packets go to its seeds.
func TestChooseAddr(t *testing.T) {
	network := routed{
		names: map[string][]netip.Addr{"mesh.test": {netip.MustParseAddr("2001:db8::9"), netip.MustParseAddr("10.1.0.9")}},
		sources: map[string]string{
			"10.1.0.9": "10.1.0.1", "10.2.0.9": "10.2.0.1", "127.0.0.1": "127.0.0.1", "fd00::9": "fd00::1", "fe80::9": "fe80::1%eth0",
		},
		host: []string{"10.7.0.1"},
	}
	peer := []membership.KnownPeer{{Name: "p", Addr: netip.MustParseAddrPort("10.2.0.9:7101")}}
	own := "10.7.0.1:7101"
	for _, c := range []struct {
		name, bind, advertise string
		seeds                 []string
		known                 []membership.KnownPeer
		want, says            string
	}{
		{"said", "0.0.0.0:7101", "10.9.9.9:1", []string{"10.1.0.9:7101"}, nil, "10.9.9.9:1", ""},
		{"said without a port", "0.0.0.0:7101", "10.9.9.9:0", nil, nil, "10.9.9.9:7101", ""},
		{"bound to one", "10.3.0.1:7101", "", []string{"10.1.0.9:7101"}, nil, "10.3.0.1:7101", ""},
		{"a seed", "0.0.0.0:7101", "", []string{"10.2.0.9:7101"}, nil, "10.2.0.1:7101", "the seed 10.2.0.9:7101 (10.2.0.9)"},
		{"the first of two that is reached", "0.0.0.0:7101", "", []string{"10.8.0.9:1", "10.1.0.9:7101"}, nil, "10.1.0.1:7101", "the seed 10.1.0.9:7101"},
		{"a name", "[::]:7101", "", []string{"mesh.test:7101"}, nil, "10.1.0.1:7101", "the seed mesh.test:7101 (10.1.0.9)"},
		{"IPv6", "0.0.0.0:7101", "", []string{"[fd00::9]:7101"}, nil, "[fd00::1]:7101", "the seed [fd00::9]:7101"},
		{"a name that nobody knows", "0.0.0.0:7101", "", []string{"nobody.test:1"}, peer, "10.2.0.1:7101", "the known peer p"},
		{"a remembered peer", "0.0.0.0:7101", "", nil, peer, "10.2.0.1:7101", "the known peer p (10.2.0.9)"},
		{"a seed on this host", "0.0.0.0:7101", "", []string{"127.0.0.1:7102"}, nil, own, "no seed or known peer on another host"},
		{"a source that is another on each host", "0.0.0.0:7101", "", []string{"10.8.0.9:1"}, nil, own, "no seed or known peer on another host"},
		{"no seeds", "0.0.0.0:7101", "", nil, nil, own, "no seed or known peer on another host"},
		{"no seeds, IPv6", "[::]:7101", "", nil, nil, own, "no seed or known peer on another host"},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg := Config{Bind: c.bind, Advertise: c.advertise, Seeds: c.seeds, Network: network}
			got, err := cfg.Choose(t.Context(), netip.MustParseAddrPort(c.bind), c.known)
			if err != nil || got.Addr.String() != c.want {
				t.Errorf("got %v, %v; want %s", got.Addr, err, c.want)
			}
			if !strings.Contains(got.Why, c.says) || (got.Why == "") != (c.says == "") {
				t.Errorf("says %q; want %q", got.Why, c.says)
			}
		})
	}
}

// Without seeds, a node advertises an address of the family that it is bound to, if there is one.
func TestFirstAddr(t *testing.T) {
	both := []string{"127.0.0.1", "::1", "fe80::1", "10.0.0.1", "2001:db8::1", "10.0.0.2"}
	for _, c := range []struct {
		host       []string
		bind, want string
	}{
		{both, "0.0.0.0:7101", "10.0.0.1"},
		{both, "[::]:7101", "2001:db8::1"},
		{both[:4], "[::]:7101", "10.0.0.1"},
		{both[4:5], "0.0.0.0:7101", "2001:db8::1"},
	} {
		cfg := Config{Bind: c.bind, Network: routed{host: c.host}}
		if got, err := cfg.hostAddr(); err != nil || got.String() != c.want {
			t.Errorf("bound to %s on %v: %v, %v; want %s", c.bind, c.host, got, err, c.want)
		}
	}
	if got, err := (&Config{Network: routed{}}).hostAddr(); err == nil {
		t.Errorf("got %v of a host without addresses", got)
	}
}

// The operating system knows from which address packets to a seed go. It sends none to find out.
func TestSourceOfLoopback(t *testing.T) {
	from, err := transport.System().Source(t.Context(), netip.MustParseAddrPort("127.0.0.1:9"))
	if err != nil || !from.IsLoopback() {
		t.Errorf("got %v, %v", from, err)
	}
}

// A network that wraps the system's knows this host's addresses just as well.
func TestOnHost(t *testing.T) {
	cfg := Config{Network: struct{ transport.Network }{transport.System()}}
	if !cfg.OnHost(netip.MustParseAddr("127.0.0.1")) || cfg.OnHost(netip.MustParseAddr("192.0.2.1")) {
		t.Error("the wrapper does not tell this host's addresses")
	}
}
