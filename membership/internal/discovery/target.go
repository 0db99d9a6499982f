package discovery

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/control/lookup"
	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/membership/member"
)

// target is an address at which to look for a process to join.
type target struct {
	name  string // for errors and logs
	addr  netip.AddrPort
	known bool // it is one of JoinConfig.KnownPeers, or a hint, and not a seed
	hint  bool // the address comes from candidates

	unverified bool   // the process there may be of another cluster; see checkSameCluster
	memberName string // the name of the member that was known there; may be empty
}

func knownTarget(k member.KnownPeer) target {
	return target{name: k.Name + " (" + k.Addr.String() + ")", addr: k.Addr, known: true, unverified: true, memberName: k.Name}
}

func (t *target) failed(err error) *seedError {
	se := &seedError{seed: t.name, known: t.known, err: err}
	if t.hint {
		se.hint = t.addr
	}
	return se
}

// memberTarget returns an unverified target for a member's address, which may have been reassigned.
func memberTarget(m member.Info) target {
	return target{name: m.Addr.String(), addr: m.Addr, unverified: true, memberName: m.Name}
}

// usablePeers returns the first MaxKnownPeers known peers that have a valid name and address,
// without duplicates and without this node.
func usablePeers(cfg *Config) []member.KnownPeer {
	var usable []member.KnownPeer
	seen := map[netip.AddrPort]bool{cfg.Advertise: true}
	for _, k := range cfg.Join.KnownPeers {
		k.Addr = endpoint.Unmap(k.Addr)
		if !endpoint.ValidName(k.Name) || k.Name == cfg.Name || !endpoint.ValidAddr(k.Addr) || seen[k.Addr] {
			continue
		}
		seen[k.Addr] = true
		usable = append(usable, k)
		if len(usable) == member.MaxKnownPeers {
			break
		}
	}
	return usable
}

// resolve looks up the seeds, and returns their targets and errors. It waits at most lookup.Patience for a slow name,
// and only while this node has not joined.
func (d *search) resolve(ctx context.Context) ([]target, seedErrors) {
	c := d.c
	found, failed := c.findSeeds(ctx)
	answers := d.names.Refresh(ctx, slices.Concat(c.join.seeds, found))
	if !c.Joined() { // An earlier answer with only this node may be outdated, and would let it bootstrap.
		ctx, cancel := context.WithTimeout(ctx, lookup.Patience)
		defer cancel()
		answers = d.names.Await(ctx, func(answers []lookup.Answer) bool {
			targets, unresolved := c.targetsOf(answers)
			return len(targets)+len(unresolved) > 0
		})
	}
	d.firstAnswersDue = time.Time{}
	for _, a := range answers {
		if due := a.Began.Add(lookup.Patience); errors.Is(a.Err, lookup.ErrPending) && due.After(d.firstAnswersDue) {
			d.firstAnswersDue = due
		}
	}
	targets, unresolved := c.targetsOf(answers)
	return targets, append(failed, unresolved...)
}

// expectsAnswer reports whether the last resolve has left a name unresolved whose lookup is not overdue yet.
func (d *search) expectsAnswer() bool { return time.Now().Before(d.firstAnswersDue) }

// awaitSlowNames waits for the expected answers if all members found are still joining. A slow name may lead to the running cluster.
func (d *search) awaitSlowNames(ctx context.Context) {
	if !d.expectsAnswer() || slices.ContainsFunc(d.c.roster.Members(), hasJoined) {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, d.firstAnswersDue)
	defer cancel()
	d.names.Await(ctx, func(answers []lookup.Answer) bool { return !lookup.IsPending(answers) })
}

// targetsOf returns a target for each address other than this node's own, and an error for each seed that has not resolved.
func (c *Controller) targetsOf(answers []lookup.Answer) (targets []target, failed seedErrors) {
	seen := map[netip.AddrPort]bool{c.cfg.Advertise: true}
	for _, answer := range answers {
		s := answer.Seed
		if answer.Err != nil {
			failed = append(failed, &seedError{seed: s.String(), err: answer.Err})
		}
		for _, a := range c.sortAddrs(answer.Addrs) {
			if seen[a] {
				continue // this node, or a seed that is named twice
			}
			seen[a] = true
			name := s.String()
			if name != a.String() {
				name = fmt.Sprintf("%v (%v)", s, a)
			}
			targets = append(targets, target{name: name, addr: a})
		}
	}
	return targets, failed
}

// findSeeds returns the result of JoinConfig.FindSeeds. An empty one is an error, like a name without addresses: it does not
// prove that no cluster exists.
func (c *Controller) findSeeds(ctx context.Context) (seeds []member.Seed, failed seedErrors) {
	if c.cfg.Join.FindSeeds == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, findSeedsTimeout)
	defer cancel()
	fail := func(err error) { failed = append(failed, &seedError{seed: "from FindSeeds", err: err}) }
	texts, err := c.cfg.Join.FindSeeds(ctx)
	if err == nil && len(texts) == 0 {
		err = errors.New("it returned none; it must also list the nodes that are still starting")
	}
	if err != nil {
		fail(fmt.Errorf("%w: %w", errNoSeeds, err))
		return nil, failed
	}
	for _, text := range texts {
		if seed, err := member.ParseSeed(text); err != nil {
			fail(err)
		} else {
			seeds = append(seeds, seed)
		}
	}
	return seeds, failed
}

const findSeedsTimeout = 5 * time.Second

// hasSeeds reports whether this node was given seeds, or a way to find them.
func (c *Controller) hasSeeds() bool { return len(c.join.seeds) > 0 || c.cfg.Join.FindSeeds != nil }

// sortAddrs returns a sorted copy of a seed's addresses, those of this node's own IP family first.
func (c *Controller) sortAddrs(addrs []netip.AddrPort) []netip.AddrPort {
	addrs = slices.Clone(addrs)
	for i, a := range addrs {
		addrs[i] = netip.AddrPortFrom(a.Addr().WithZone(""), a.Port())
	}
	own := c.cfg.Advertise.Addr().Is4()
	slices.SortFunc(addrs, func(a, b netip.AddrPort) int {
		if fa, fb := a.Addr().Is4() == own, b.Addr().Is4() == own; fa != fb {
			if fa {
				return -1
			}
			return 1
		}
		return a.Compare(b)
	})
	return addrs
}

// ownAddr reports whether only this node can be at addr. err is the result of inspecting addr. An
// address of this host in the other IP family, with the same port, counts if nobody listens there,
// because a name such as localhost has both.
func (c *Controller) ownAddr(addr netip.AddrPort, err error) bool {
	own := c.cfg.Advertise
	switch {
	case addr == own:
		return true
	case !addr.Addr().IsLoopback() && (c.cfg.Join.OnHost == nil || !c.cfg.Join.OnHost(addr.Addr())):
		return false
	case errors.Is(err, errSelf):
		return true
	}
	return addr.Port() == own.Port() && addr.Addr().Is4() != own.Addr().Is4() && unanswered(err)
}
