// Package advertise chooses the address that a node announces to its cluster.
package advertise

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/control/lookup"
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
	Log             zerolog.Logger
}

const (
	findSeedsTimeout = 2 * time.Second
	// seedGrace is how long to wait for a seed's name before using a later seed or a known peer instead.
	seedGrace = 500 * time.Millisecond
)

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

type Choice struct {
	Addr netip.AddrPort
	Why  string // empty if it was configured
}

// Choose returns the address to advertise. bound is the listen address, and known are the peers
// stored by an earlier run. Its only network traffic is DNS lookups, and that of FindSeeds.
func (c *Config) Choose(ctx context.Context, bound netip.AddrPort, known []membership.KnownPeer) (Choice, error) {
	if c.Advertise != "" {
		addr, err := c.awaitConfigured(ctx, bound)
		return Choice{Addr: addr}, err
	}
	if !bound.Addr().IsUnspecified() {
		return Choice{Addr: bound}, nil
	}
	if ip, to := c.sourceToSeeds(ctx, known); ip.IsValid() {
		return Choice{netip.AddrPortFrom(ip, bound.Port()), "it is the source address of the route to " + to}, nil
	}
	ip, err := c.hostAddr()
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
	try := func(name string, addr netip.AddrPort) bool {
		source, err := c.Network.Source(ctx, addr)
		if err != nil || source.IsLoopback() || member.AddrProblem(source) != "" {
			return false
		}
		from = source.Unmap()
		to = fmt.Sprintf("%s (%v)", name, addr.Addr())
		return true
	}
	tryAll := func(answers []lookup.Answer) bool {
		for _, answer := range answers {
			for _, addr := range answer.Addrs {
				if try("the seed "+answer.Seed.String(), addr) {
					return true
				}
			}
		}
		return slices.ContainsFunc(known, func(k membership.KnownPeer) bool { return try("the known peer "+k.Name, k.Addr) })
	}
	names := lookup.New(c.Network, seedGrace, nil)
	defer names.Close()
	seeds := c.allSeeds(ctx)
	bounded, cancel := context.WithTimeout(ctx, lookup.Patience)
	defer cancel()
	names.Refresh(bounded, seeds)
	tryAll(names.Await(bounded, tryAll))
	return from, to
}

// allSeeds ignores errors, because membership reports them.
func (c *Config) allSeeds(ctx context.Context) (seeds []member.Seed) {
	var found []string
	if c.FindSeeds != nil {
		ctx, cancel := context.WithTimeout(ctx, findSeedsTimeout)
		defer cancel()
		found, _ = c.FindSeeds(ctx)
	}
	for _, text := range slices.Concat(c.Seeds, found) {
		if seed, err := member.ParseSeed(text); err == nil {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

// hostAddr returns the first global unicast address of the preferred family or, if there is none,
// of the other family.
func (c *Config) hostAddr() (netip.Addr, error) {
	addrs, err := c.Network.HostAddrs()
	if err != nil {
		return netip.Addr{}, err
	}
	addrs = slices.DeleteFunc(slices.Clone(addrs), func(ip netip.Addr) bool { return !ip.IsGlobalUnicast() })
	if len(addrs) == 0 {
		return netip.Addr{}, errors.New("this host has only loopback or link-local addresses")
	}
	preferred := slices.IndexFunc(addrs, func(ip netip.Addr) bool { return ip.Is6() == c.prefersIPv6() })
	return addrs[max(preferred, 0)], nil
}

// FreePort reports whether the node listens on an ephemeral port and advertises that port.
func (c *Config) FreePort() bool {
	free := func(addr string) bool {
		_, port, err := net.SplitHostPort(addr)
		return err == nil && port == "0"
	}
	return free(c.Bind) && (c.Advertise == "" || free(c.Advertise))
}

// OnHost reports whether an address currently belongs to this host.
func (c *Config) OnHost(addr netip.Addr) bool {
	addrs, err := c.Network.HostAddrs()
	return err == nil && slices.Contains(addrs, addr)
}
