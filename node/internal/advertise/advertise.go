// Package advertise chooses the address that a node announces to its cluster.
package advertise

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
)

// Config has the fields of node.Config that determine the address.
type Config struct {
	Bind, Advertise string
	Seeds           []string
	Network         transport.Network
}

// resolveTimeout limits the DNS lookup of each seed.
const resolveTimeout = 2 * time.Second

// Parse parses an advertise address. It rejects addresses that other nodes cannot dial.
func Parse(text string) (netip.AddrPort, error) {
	addr, err := netip.ParseAddrPort(text)
	if err != nil {
		return addr, fmt.Errorf("advertise address %q; want ip:port that others can reach, such as 10.0.0.1:7101", text)
	}
	if problem := member.AddrProblem(addr.Addr()); problem != "" {
		return netip.AddrPort{}, fmt.Errorf("advertise address %q: %s; want ip:port that others can reach, such as 10.0.0.1:7101", text, problem)
	}
	return addr, nil
}

type Choice struct {
	Addr netip.AddrPort
	Why  string // empty if it was configured
}

// Choose returns the address to advertise. bound is the listen address, and known are the peers
// stored by an earlier run. Its only network traffic is DNS lookups of the seeds.
func (c *Config) Choose(ctx context.Context, bound netip.AddrPort, known []membership.KnownPeer) (Choice, error) {
	if c.Advertise != "" {
		addr, err := Parse(c.Advertise)
		if err == nil && addr.Port() == 0 {
			addr = netip.AddrPortFrom(addr.Addr(), bound.Port())
		}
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
	for _, text := range c.Seeds {
		seed, err := member.ParseSeed(text)
		if err != nil {
			continue // membership reports the error
		}
		bounded, cancel := context.WithTimeout(ctx, resolveTimeout)
		ips, _ := c.Network.Resolve(bounded, seed.Host)
		cancel()
		for _, ip := range ips {
			if try("the seed "+text, netip.AddrPortFrom(ip.Unmap(), seed.Port)) {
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
