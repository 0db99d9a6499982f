package discovery

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

const (
	maxContacts      = 8 // concurrent probes or replaceMember calls; also heal's batch size
	MaxPushPullTries = 4 // attempts of a repeated push/pull with one process
)

// selfTries is the number of consecutive attempts at an address that loops back to this node.
// Behind a virtual IP, the next connection may reach another process.
const selfTries = 4

// peer is the result of inspecting a process that this node may join.
type peer struct {
	id            member.Identity
	addr          netip.AddrPort
	advertised    netip.AddrPort // the address that it advertises; not valid if it does not list itself
	listsPrevious bool           // it lists this node's name at another address

	listed        []listedMember // all members that it knows, including itself and the dead
	others        int            // how many of them are live, not counting itself
	clusterExists bool           // it lists a member, not this node, that has joined
	listsSelf     bool           // it lists this process as live
}

// listedMember is one entry of a peer's member list.
type listedMember struct {
	name string
	boot uint64 // 0: its metadata cannot be decoded
	addr netip.AddrPort
	live bool

	draining bool
	services member.Services
}

// setMembers fills in p from its member list. self is this node's name.
func (p *peer) setMembers(states []swim.Node, self string) {
	p.listed = make([]listedMember, len(states))
	for i, s := range states {
		meta, err := member.DecodeMeta(s.Meta) // CheckCompatible reports the error later
		p.listed[i] = listedMember{
			name: s.Name, boot: meta.Boot, addr: s.Addr, live: s.Live(), draining: meta.State == member.StateDraining, services: meta.Services,
		}
		p.clusterExists = p.clusterExists || s.Live() && s.Name != self && err == nil && meta.State != member.StateJoining
		if s.Name == p.id.Name && s.Live() {
			p.advertised = s.Addr
		} else if s.Live() {
			p.others++
		}
	}
}

// probe inspects a target. An address that loops back to this node, but is not one of its own, is
// retried immediately. The error is errSelf if only this node can be at the address, errLoopsBack
// if others may be too, and otherwise that of inspect.
func (c *Controller) probe(ctx context.Context, t target) (peer, error) {
	p, err := c.inspect(ctx, t, t.addr)
	if err != nil && c.ownAddr(t.addr, err) {
		return p, errSelf
	}
	for try := 1; errors.Is(err, errSelf) && try < selfTries; try++ {
		if p, err = c.inspect(ctx, t, t.addr); errors.Is(err, errSelf) {
			p, err = c.inspectBehindVIP(ctx, t, t.addr)
		}
	}
	if errors.Is(err, errSelf) {
		err = errLoopsBack
	}
	if err != nil {
		return peer{}, err
	}
	return p, nil
}

// inspect checks whether this node can join the process at addr, an address of t. It reads the
// process's identity and member list without sending its own state. It checks for a foreign cluster
// before it checks for name conflicts, because names are unique only within a cluster. Errors:
// errSelf, ErrForeignCluster, ErrNameTaken, ErrNameNotReleased, network errors, and those of
// Identify and CheckCompatible.
func (c *Controller) inspect(ctx context.Context, t target, addr netip.AddrPort) (peer, error) {
	p := peer{addr: addr}
	var err error
	if p.id, err = c.Identify(ctx, addr); err != nil {
		return p, err
	}
	if p.id.Boot == c.cfg.Meta.Boot {
		return p, errSelf
	}
	states, err := c.list.RemoteState(ctx, addr)
	if err != nil {
		return p, fmt.Errorf("state of %q: %w", p.id.Name, err)
	}
	if p.addr, err = c.realAddr(ctx, p, states); err != nil {
		return p, err
	}
	p.setMembers(states, c.cfg.Name)
	if err := c.checkSameCluster(ctx, t, p); err != nil {
		return p, err
	}
	for _, s := range states {
		mine := s.Name == c.cfg.Name && s.Addr != c.cfg.Advertise
		p.listsPrevious = p.listsPrevious || mine
		if !s.Live() {
			continue
		}
		meta, err := c.CheckCompatible(s.Name, s.Meta)
		if err == nil && mine && meta.Boot != c.cfg.Meta.Boot {
			if p.clusterExists { // before the check, which is slow if the address is unreachable
				c.join.deferJoin(c.admissionWait())
			}
			err = c.checkDuplicateName(ctx, s.Addr, meta)
		}
		if err != nil {
			return p, err
		}
	}
	p.listsSelf = c.listsSelf(states)
	if p.id.Name == c.cfg.Name {
		return p, c.duplicateName(p.id.Boot, addr, member.StateServing)
	}
	return p, nil
}

// realAddr returns the address at which to join p: its advertised address if it answers there, and
// otherwise the inspected one. Behind a virtual IP each connection may reach a different process.
// states is the member list read at the inspected address; the error is errSelf if it lacks p, and
// so came from another process.
func (c *Controller) realAddr(ctx context.Context, p peer, states []swim.Node) (netip.AddrPort, error) {
	for _, s := range states {
		meta, err := member.DecodeMeta(s.Meta)
		if s.Name != p.id.Name || err != nil || meta.Boot != p.id.Boot {
			continue
		}
		if s.Addr != p.addr {
			if id, err := c.Identify(ctx, s.Addr); err == nil && id == p.id {
				return s.Addr, nil
			}
		}
		return p.addr, nil
	}
	return p.addr, fmt.Errorf("%w: %q answered at the address first, and then another process did", errSelf, p.id.Name)
}

// inspectBehindVIP inspects the members that the process behind a virtual address knows, each at
// its own address, until one can be joined. If there are none, the error is errSelf.
func (c *Controller) inspectBehindVIP(ctx context.Context, t target, addr netip.AddrPort) (peer, error) {
	states, err := c.list.RemoteState(ctx, addr)
	if err != nil {
		return peer{}, err
	}
	last := errSelf
	for _, s := range states {
		if s.Name == c.cfg.Name || !s.Live() || !endpoint.ValidAddr(s.Addr) {
			continue
		}
		p, err := c.inspect(ctx, t, s.Addr)
		if err == nil {
			return p, nil
		}
		if last = err; ctx.Err() != nil {
			break
		}
	}
	return peer{}, last
}

type probeResult struct {
	index int
	peer  peer
	err   error
}

// probeAll probes the targets in order, maxContacts at a time. It returns immediately with a
// channel buffered for all results. wg is done when all probes have finished, which is soon after
// ctx is canceled.
func (c *Controller) probeAll(ctx context.Context, targets []target, wg *sync.WaitGroup) <-chan probeResult {
	results := make(chan probeResult, len(targets))
	var next atomic.Int64
	for range min(len(targets), maxContacts) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(targets)); i = next.Add(1) - 1 {
				p, err := c.probe(ctx, targets[i])
				results <- probeResult{index: int(i), peer: p, err: err}
			}
		})
	}
	return results
}

// admissionWait is how long a node that an existing cluster has deferred expects to be admitted. It
// exceeds the time between two join attempts.
func (c *Controller) admissionWait() time.Duration {
	return c.tune.ContactTimeout + 4*c.tune.ProbeInterval
}

// preferJoined reorders n results so that peers that are still joining come last, but holds them
// back for at most one probe timeout. wg is done when all results have been forwarded.
func (c *Controller) preferJoined(results <-chan probeResult, n int, wg *sync.WaitGroup) <-chan probeResult {
	sorted := make(chan probeResult, n)
	wg.Go(func() {
		var joining []probeResult
		timeout := time.NewTimer(c.tune.ProbeTimeout)
		defer timeout.Stop()
		for came, late := 0, false; came < n; {
			select {
			case out := <-results:
				came++
				if out.err == nil && !out.peer.clusterExists {
					joining = append(joining, out)
				} else {
					sorted <- out
				}
			case <-timeout.C:
				late = true
			}
			if late || came == n {
				for _, out := range joining {
					sorted <- out
				}
				joining = nil
			}
		}
	})
	return sorted
}

// joinAny probes the targets concurrently and joins the first one that it can. If there is none, it
// returns an error per target other than this node, in order, or only the first ErrNameTaken.
func (c *Controller) joinAny(ctx context.Context, targets []target) (peer, seedErrors, bool) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	results := c.preferJoined(c.probeAll(ctx, targets, &wg), len(targets), &wg)
	failed := make(seedErrors, len(targets))
	for range targets {
		out := <-results
		answered := out.err == nil
		if answered {
			out.err = c.joinUnlessDeferred(ctx, out.peer)
		}
		switch {
		case out.err == nil:
			return out.peer, nil, true
		case errors.Is(out.err, member.ErrNameTaken):
			return peer{}, seedErrors{targets[out.index].failed(out.err)}, false
		case !errors.Is(out.err, errSelf):
			failed[out.index] = targets[out.index].failed(out.err)
			failed[out.index].rejected = answered
		}
	}
	return peer{}, slices.DeleteFunc(failed, func(e *seedError) bool { return e == nil }), false
}
