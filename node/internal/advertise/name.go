package advertise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/lookup"
	"github.com/meshnode/meshnode/membership/member"
)

// ErrUnresolved means that the name in Advertise has no address. Unlike the other errors, it may go away by itself.
var ErrUnresolved = errors.New("the advertised name does not resolve")

const (
	// nameWait is how long a name may take to appear. Cluster DNS commonly caches a missing name for 30 s.
	nameWait = time.Minute
	// The backoff between the lookups of the name.
	minPoll = 250 * time.Millisecond
	maxPoll = 2 * time.Second
)

// awaitConfigured is configured, but waits for a name to appear.
func (c *Config) awaitConfigured(ctx context.Context, bound netip.AddrPort) (netip.AddrPort, error) {
	due := time.Now().Add(nameWait)
	for try := 0; ; try++ {
		addr, err := c.configured(ctx, bound)
		if !errors.Is(err, ErrUnresolved) || time.Now().After(due) {
			return addr, err
		}
		if try == 0 {
			c.Log.Info().Err(err).Msg("waiting for the advertised name to appear")
		}
		if !pause.Sleep(ctx, backoff.Delay(try, minPoll, maxPoll)) {
			return addr, fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}

// Follow calls move with each new address of the name in Advertise. It returns once isSettled returns true, or the advertised
// address belongs to this host. Any other address may be correct, as behind a NAT, or belong to the node's previous machine.
func (c *Config) Follow(ctx context.Context, bound, advertised netip.AddrPort, isSettled func() bool, move func(netip.AddrPort)) {
	host, _, err := split(c.Advertise)
	if err != nil || !(member.Seed{Host: host}).IsName() {
		return
	}
	isOwn := func(ip netip.Addr) bool { return ip == bound.Addr() || c.OnHost(ip) }
	for try := 0; !isOwn(advertised.Addr()) && pause.Sleep(ctx, backoff.Delay(try, minPoll, maxPoll)) && !isSettled(); try++ {
		if addr, err := c.configured(ctx, bound); err == nil && addr != advertised {
			advertised = addr
			move(addr)
		}
	}
}

// configured resolves Advertise once.
func (c *Config) configured(ctx context.Context, bound netip.AddrPort) (netip.AddrPort, error) {
	host, port, err := split(c.Advertise)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port = cmp.Or(port, bound.Port())
	if ip, err := netip.ParseAddr(host); err == nil {
		return netip.AddrPortFrom(ip, port), nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookup.Timeout)
	defer cancel()
	addrs, err := lookup.Host(ctx, c.Network, member.Seed{Host: host, Port: port})
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("%w: %w", ErrUnresolved, err)
	}
	if addrs = c.best(addrs, bound.Addr()); len(addrs) > 1 {
		return netip.AddrPort{}, fmt.Errorf("advertise address %q has the addresses %v; want a name or an IP address of this node alone", c.Advertise, addrs)
	}
	// Debian gives a host's own name the address 127.0.1.1, which no interface has.
	if ip := addrs[0].Addr(); ip.IsLoopback() && !bound.Addr().IsLoopback() && !c.OnHost(ip) {
		return netip.AddrPort{}, fmt.Errorf("advertise address %q has only the loopback address %v, probably from /etc/hosts, so other machines cannot reach it; "+
			"advertise this host's IP address, or leave Advertise (--advertise) empty", c.Advertise, ip)
	}
	return addrs[0], Check(addrs[0].String())
}

// best returns the most suitable of a name's addresses. Each preference narrows the list, unless no address satisfies it.
func (c *Config) best(addrs []netip.AddrPort, bound netip.Addr) []netip.AddrPort {
	prefer := func(matches func(netip.Addr) bool) {
		if kept := slices.DeleteFunc(slices.Clone(addrs), func(a netip.AddrPort) bool { return !matches(a.Addr()) }); len(kept) > 0 {
			addrs = kept
		}
	}
	wantsIPv6 := c.prefersIPv6() || bound.Is6() && !bound.IsUnspecified()
	prefer(func(ip netip.Addr) bool { return member.AddrProblem(ip) == "" })
	prefer(func(ip netip.Addr) bool { return ip == bound })
	prefer(func(ip netip.Addr) bool { return ip.IsLoopback() == bound.IsLoopback() })
	prefer(func(ip netip.Addr) bool { return ip.Is6() == wantsIPv6 })
	prefer(c.OnHost)
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return slices.Compact(addrs)
}
