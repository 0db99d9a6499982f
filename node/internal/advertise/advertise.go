// Package advertise chooses the address that a node announces to its cluster.
package advertise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
)

// Config has the fields of node.Config that determine the address.
type Config struct {
	Bind, Advertise string
	Seeds           []string
	FindSeeds       func(context.Context) ([]string, error) // may be nil
	Network         transport.Network
}

// resolveTimeout limits the DNS lookup of each seed, and the call of FindSeeds.
const resolveTimeout = 2 * time.Second

// Check rejects an advertise address that is malformed, or that other nodes cannot dial.
func Check(text string) error {
	_, _, err := split(text)
	return err
}

func split(text string) (host string, port uint16, err error) {
	const want = "want ip:port or host:port that others can reach, such as 10.0.0.1:7101"
	host, portText, err := net.SplitHostPort(text)
	number, portErr := strconv.ParseUint(portText, 10, 16)
	if err != nil || portErr != nil || host == "" {
		return "", 0, fmt.Errorf("advertise address %q; %s", text, want)
	}
	if ip, err := netip.ParseAddr(host); err == nil && member.AddrProblem(ip) != "" {
		return "", 0, fmt.Errorf("advertise address %q: %s; %s", text, member.AddrProblem(ip), want)
	}
	return host, uint16(number), nil
}

// configured resolves Advertise. Of a name's usable addresses, it prefers the bound one, then those of its family, then those of this host.
func (c *Config) configured(ctx context.Context, bound netip.AddrPort) (netip.AddrPort, error) {
	host, port, err := split(c.Advertise)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port = cmp.Or(port, bound.Port())
	if ip, err := netip.ParseAddr(host); err == nil {
		return netip.AddrPortFrom(ip, port), nil
	}
	addrs, err := member.Seed{Host: host, Port: port}.Resolve(ctx, c.Network)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("advertise address %q: %w", c.Advertise, err)
	}
	prefer := func(matches func(netip.Addr) bool) {
		if kept := slices.DeleteFunc(slices.Clone(addrs), func(a netip.AddrPort) bool { return !matches(a.Addr()) }); len(kept) > 0 {
			addrs = kept
		}
	}
	wantsIPv6 := c.prefersIPv6() || bound.Addr().Is6() && !bound.Addr().IsUnspecified()
	prefer(func(ip netip.Addr) bool { return member.AddrProblem(ip) == "" })
	prefer(func(ip netip.Addr) bool { return ip == bound.Addr() })
	prefer(func(ip netip.Addr) bool { return ip.Is6() == wantsIPv6 })
	if isOnHost := c.OnHost(); isOnHost != nil {
		prefer(isOnHost)
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	if addrs = slices.Compact(addrs); len(addrs) > 1 {
		return netip.AddrPort{}, fmt.Errorf("advertise address %q has the addresses %v; want a name or an IP address of this node alone", c.Advertise, addrs)
	}
	return addrs[0], Check(addrs[0].String())
}

type Choice struct {
	Addr netip.AddrPort
	Why  string // empty if it was configured
}

// Choose returns the address to advertise. bound is the listen address, and known are the peers
// stored by an earlier run. Its only network traffic is DNS lookups, and that of FindSeeds.
func (c *Config) Choose(ctx context.Context, bound netip.AddrPort, known []membership.KnownPeer) (Choice, error) {
	if c.Advertise != "" {
		addr, err := c.configured(ctx, bound)
		return Choice{Addr: addr}, err
	}
	if !bound.Addr().IsUnspecified() {
		return Choice{Addr: bound}, nil
	}
	if ip, to := c.sourceToSeeds(ctx, known); ip.IsValid() {
		return Choice{netip.AddrPortFrom(ip, bound.Port()), "it is the source address of the route to " + to}, nil
	}
	ip, err := hostAddr(c.prefersIPv6())
	if err != nil {
		return Choice{}, fmt.Errorf("bound to %s and no advertise address given: %w", bound, err)
	}
	why := "it is the first address of this host, and there is no seed or known peer on another host to select a route by"
	return Choice{netip.AddrPortFrom(ip, bound.Port()), why}, nil
}

// prefersIPv6 reports whether Bind is an IPv6 address such as [::]. The sockets accept both
// families either way.
func (c *Config) prefersIPv6() bool {
	addr, err := netip.ParseAddrPort(c.Bind)
	return err == nil && addr.Addr().Is6()
}

// sourceToSeeds returns the local source address of the route to the first seed on another host or,
// failing that, to the first such known peer. to describes that destination, for the log.
func (c *Config) sourceToSeeds(ctx context.Context, known []membership.KnownPeer) (from netip.Addr, to string) {
	network, ok := c.Network.(transport.SourceResolver)
	if !ok {
		return from, ""
	}
	try := func(name string, addr netip.AddrPort) bool {
		source, err := network.Source(ctx, addr)
		if err != nil || source.IsLoopback() || member.AddrProblem(source) != "" {
			return false
		}
		from = source.Unmap()
		to = fmt.Sprintf("%s (%v)", name, addr.Addr())
		return true
	}
	for _, text := range c.allSeeds(ctx) {
		seed, err := member.ParseSeed(text)
		if err != nil {
			continue // membership reports the error
		}
		bounded, cancel := context.WithTimeout(ctx, resolveTimeout)
		addrs, _ := seed.Resolve(bounded, c.Network)
		cancel()
		for _, addr := range addrs {
			if try("the seed "+text, addr) {
				return from, to
			}
		}
	}
	for _, k := range known {
		if try("the known peer "+k.Name, k.Addr) {
			return from, to
		}
	}
	return from, ""
}

func (c *Config) allSeeds(ctx context.Context) []string {
	if c.FindSeeds == nil {
		return c.Seeds
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found, _ := c.FindSeeds(ctx) // membership reports the error
	return slices.Concat(c.Seeds, found)
}

func hostAddr(preferIPv6 bool) (netip.Addr, error) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Addr{}, err
	}
	return firstAddr(addrs, preferIPv6)
}

// firstAddr returns the first global unicast address of the preferred family or, if there is none,
// of the other family.
func firstAddr(addrs []net.Addr, preferIPv6 bool) (found netip.Addr, err error) {
	for _, a := range addrs {
		prefix, err := netip.ParsePrefix(a.String())
		if err != nil || !prefix.Addr().IsGlobalUnicast() {
			continue
		}
		if ip := prefix.Addr().Unmap(); ip.Is6() == preferIPv6 {
			return ip, nil
		} else if !found.IsValid() {
			found = ip
		}
	}
	if !found.IsValid() {
		return found, errors.New("this host has only loopback or link-local addresses")
	}
	return found, nil
}

// FreePort reports whether the node listens on an ephemeral port and advertises that port.
func (c *Config) FreePort() bool {
	free := func(addr string) bool {
		_, port, err := net.SplitHostPort(addr)
		return err == nil && port == "0"
	}
	return free(c.Bind) && (c.Advertise == "" || free(c.Advertise))
}

// OnHost returns a function that reports whether an address currently belongs to this host. It
// returns nil if the network cannot resolve source addresses, as in a simulation.
func (c *Config) OnHost() func(netip.Addr) bool {
	if _, real := c.Network.(transport.SourceResolver); !real {
		return nil
	}
	return func(addr netip.Addr) bool {
		addrs, err := net.InterfaceAddrs()
		return err == nil && slices.ContainsFunc(addrs, func(a net.Addr) bool {
			prefix, err := netip.ParsePrefix(a.String())
			return err == nil && prefix.Addr().Unmap() == addr
		})
	}
}
