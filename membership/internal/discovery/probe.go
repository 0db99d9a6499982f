package membership

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Limits for contacting other processes.
const (
	maxContacts      = 8 // processes contacted at once
	maxPushPullTries = 4 // push/pulls with one process until both sides list each other
)

// selfTries is how often in a row an address that led back to this node is tried. Behind a virtual
// address another process may answer the next time.
const selfTries = 4

// peer is a process that this node may join.
type peer struct {
	id          Identity
	addr        netip.AddrPort
	advertised  netip.AddrPort // the address that it advertises; not valid if it does not list itself
	listsFormer bool           // it still lists a former process of this node's name at another address

	listed        []listing // all members that it knows, including itself and the dead
	others        int       // how many of them are live, not counting itself
	clusterExists bool      // it lists a member, not this node, that has joined
	listsSelf     bool      // it lists this process as live
}

// listing is one member in a peer's list.
type listing struct {
	name string
	boot uint64 // 0: its metadata cannot be decoded
	addr netip.AddrPort
	live bool

	draining bool
}

// list records which members a peer knows. self is this node's name.
func (p *peer) list(states []nodeState, self string) {
	p.listed = make([]listing, len(states))
	for i := range states {
		s := &states[i]
		meta, err := decodeMeta(s.Meta) // compatible reports what is wrong with it
		p.listed[i] = listing{name: s.Name, boot: meta.Boot, addr: s.Addr, live: s.live(), draining: meta.State == StateDraining}
		p.clusterExists = p.clusterExists || s.live() && s.Name != self && err == nil && meta.State != StateJoining
		if s.Name == p.id.Name && s.live() {
			p.advertised = s.Addr
		} else if s.live() {
			p.others++
		}
	}
}

// probe inspects the addresses of a target, one after the other, until it finds a process to join.
// An address that leads back to this node, but is not one of its own, is tried again at once.
//
// The error is errSelf if only this node can be there, and ErrLedBack if others may be. Otherwise
// it is the first permanent error, or else the last one.
func (c *Cluster) probe(ctx context.Context, t target) (peer, error) {
	var last error
	for _, addr := range t.addrs {
		p, err := c.inspect(ctx, t, addr)
		own := err != nil && c.ownAddr(addr, err)
		for try := 1; errors.Is(err, errSelf) && !own && try < selfTries; try++ {
			if p, err = c.inspect(ctx, t, addr); errors.Is(err, errSelf) {
				p, err = c.inspectBehindVIP(ctx, t, addr)
			}
		}
		switch {
		case err == nil:
			return p, nil
		case own:
			return p, errSelf
		case errors.Is(err, errSelf):
			err = ErrLedBack
		}
		if last == nil || !permanent(last) {
			last = err
		}
	}
	return peer{}, last
}

// inspect finds out whether this node can join the process at addr, an address of t. It asks for
// the identity of the process and for the members that it knows, and discloses nothing itself. It
// checks for another cluster before it looks at names, since names mean nothing across clusters.
// Errors: errSelf, ErrStranger, ErrNameTaken, ErrNameListed, those of Identify, of the network and
// of compatible.
func (c *Cluster) inspect(ctx context.Context, t target, addr netip.AddrPort) (peer, error) {
	p := peer{addr: addr}
	var err error
	if p.id, err = c.identify(ctx, addr); err != nil {
		return p, err
	}
	if p.id.Boot == c.cfg.Meta.Boot {
		return p, errSelf
	}
	states, err := c.remoteStates(ctx, addr)
	if err != nil {
		return p, fmt.Errorf("state of %q: %w", p.id.Name, err)
	}
	if p.addr, err = c.realAddr(ctx, p, states); err != nil {
		return p, err
	}
	p.list(states, c.cfg.Name)
	if err := c.checkSameCluster(ctx, t, p); err != nil {
		return p, err
	}
	for i := range states {
		s := &states[i]
		mine := s.Name == c.cfg.Name && s.Addr != c.cfg.Advertise
		p.listsFormer = p.listsFormer || mine
		if !s.live() {
			continue
		}
		meta, err := c.compatible(s.Name, s.Meta)
		if err == nil && mine && meta.Boot != c.cfg.Meta.Boot {
			if p.clusterExists { // said before the check, which takes long if nobody answers
				c.join.wasToldToWait(c.tune.admission())
			}
			err = c.checkDuplicateName(ctx, s.Addr, meta)
		}
		if err != nil {
			return p, err
		}
	}
	p.listsSelf = c.listsSelf(states)
	if p.id.Name == c.cfg.Name {
		return p, c.duplicateName(p.id.Boot, addr, StateServing)
	}
	return p, nil
}

// realAddr returns the address at which to join the process that answered as p. That is the address
// that the process advertises, if it differs and the process answers there, too. Behind a virtual
// address each connection may lead to another process. states are what the process behind p's
// address knows. The error is errSelf if they came from another process than the identity did.
func (c *Cluster) realAddr(ctx context.Context, p peer, states []nodeState) (netip.AddrPort, error) {
	for i := range states {
		s := &states[i]
		meta, err := decodeMeta(s.Meta)
		if s.Name != p.id.Name || err != nil || meta.Boot != p.id.Boot {
			continue
		}
		if s.Addr != p.addr {
			if id, err := c.identify(ctx, s.Addr); err == nil && id == p.id {
				return s.Addr, nil
			}
		}
		return p.addr, nil
	}
	return p.addr, fmt.Errorf("%w: it led to %q, and then to another process", errSelf, p.id.Name)
}

// inspectBehindVIP inspects the members that the process behind a virtual address knows, each at
// its own address, until one can be joined. If there are none, the error is errSelf.
func (c *Cluster) inspectBehindVIP(ctx context.Context, t target, addr netip.AddrPort) (peer, error) {
	states, err := c.remoteStates(ctx, addr)
	if err != nil {
		return peer{}, err
	}
	last := errSelf
	for i := range states {
		s := &states[i]
		if s.Name == c.cfg.Name || !s.live() || !validAdvertise(s.Addr) {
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

// Clusters are distinguished by their names alone, and all clusters that were started without a
// name share the default one. So a process that answers with this cluster's name at the address of
// a remembered member may be of another cluster, which has the address now. Node names prove little
// either: where they are numbered, all clusters have the same ones. Boot ids do prove it.

// checkSameCluster returns nil if a process that answered at a target may be of this node's
// cluster. At a seed, every process may be, because somebody configured its address for that. The
// same holds for a node that never had other members.
//
// Elsewhere the process must know a process that this node knows, too. If all processes of a
// cluster were restarted, there is none, and a name that both know is enough. It is not enough if
// two live processes have the same name and each side knows a different one. A process that
// has contacted this node and has no cluster yet may be joined as well. The error is ErrStranger.
func (c *Cluster) checkSameCluster(ctx context.Context, t target, p peer) error {
	if !t.unverified || !c.roster.hadOthers(c.cfg.Name) && len(c.join.known) == 0 || slices.ContainsFunc(p.listed, c.knowsProcess) {
		return nil
	}
	was, two := "nobody", ""
	if t.memberName != "" {
		was = fmt.Sprintf("%q", t.memberName)
	}
	if name, here, there := c.conflictingName(ctx, p); name != "" {
		two = fmt.Sprintf("; %q is the process at %v there, and the one at %v here", name, there, here)
	} else if slices.ContainsFunc(p.listed, c.knowsName) || t.memberName == "" && p.others == 0 && !p.clusterExists {
		return nil
	}
	return fmt.Errorf("%w: %q, with %d more members, answers at %v, where this node knew %s%s; if it is another cluster, "+
		"give each a name of its own (--cluster), if it is not, name a member as a seed (--join)", ErrStranger, p.id.Name, p.others, p.addr, was, two)
}

// knowsProcess reports whether a process is or was a member for this node, or is this node itself.
func (c *Cluster) knowsProcess(m listing) bool {
	return m.boot != 0 && (m.boot == c.cfg.Meta.Boot || c.roster.knowsBoot(m.name, m.boot) || c.tombstones.has(m.boot))
}

// knowsName reports whether this node knows a member of this name, from this run or an earlier one.
func (c *Cluster) knowsName(m listing) bool {
	return m.name == c.cfg.Name || c.roster.knowsName(m.name) || slices.ContainsFunc(c.join.known, func(k KnownPeer) bool { return k.Name == m.name })
}

// conflictingName returns a name that one live process has here and another one has where p is,
// with both addresses. What p still lists of a former process of this node does not count.
func (c *Cluster) conflictingName(ctx context.Context, p peer) (name string, here, there netip.AddrPort) {
	for _, l := range p.listed {
		m, ok := c.roster.get(l.name)
		if !l.live || !ok || m.Boot == l.boot || m.Addr == l.addr {
			continue
		}
		if l.name == c.cfg.Name && l.name != p.id.Name {
			if id, err := c.identify(ctx, l.addr); err != nil || id.Name != l.name || id.Boot == c.cfg.Meta.Boot {
				continue
			}
		}
		return l.name, m.Addr, l.addr
	}
	return "", here, there
}

// logStranger logs that a process was not joined, once in a while for each target.
func (c *Cluster) logStranger(t target, err error) {
	if c.candidates.strangers.allow(t.name, time.Now()) {
		c.log.Warn().Err(err).Msg("not joined: a process that may be of another cluster")
	}
}

// probeResult is the result of contacting one target.
type probeResult struct {
	index int
	peer  peer
	err   error
}

// probeAll contacts all targets in order, maxContacts at a time. It returns at once, with a channel
// that has room for all results. wg is done when all targets are, soon after ctx ends.
func (c *Cluster) probeAll(ctx context.Context, targets []target, wg *sync.WaitGroup) <-chan probeResult {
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

// admission is how long a node that a cluster has told to wait counts on being let in. It is longer
// than the time between two tries.
func (t *tuning) admission() time.Duration { return t.contact + 4*t.probeInterval }

// joiningLast returns the n results in another order. Peers that are still joining, like this node,
// come after all others. But they wait for the others no longer than a probe does. wg is done when
// all results have come.
func (c *Cluster) joiningLast(results <-chan probeResult, n int, wg *sync.WaitGroup) <-chan probeResult {
	sorted := make(chan probeResult, n)
	wg.Go(func() {
		var joining []probeResult
		timeout := time.NewTimer(c.tune.probeTimeout)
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

// joinAny contacts all targets at once and joins the first one that it can. If there is none, it
// returns an error per target, in order, without those that are this node.
//
// A peer that is still joining may wait for the same cluster as this node. Together they would
// found a second one. So joinAny does not join it while a cluster has told this node to wait.
func (c *Cluster) joinAny(ctx context.Context, targets []target) (peer, seedErrors, bool) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	results := c.joiningLast(c.probeAll(ctx, targets, &wg), len(targets), &wg)
	failed := make(seedErrors, len(targets))
	for range targets {
		out := <-results
		answered := out.err == nil
		switch {
		case answered && !out.peer.clusterExists && c.join.mustWait():
			out.err = fmt.Errorf("%w: %q is still joining, and this node waits for a cluster that exists", ErrNotAccepted, out.peer.id.Name)
		case answered:
			out.err = c.joinPeer(ctx, out.peer)
		}
		switch {
		case out.err == nil:
			return out.peer, nil, true
		case errors.Is(out.err, ErrNameTaken):
			return peer{}, seedErrors{targets[out.index].failed(out.err)}, false
		case !errors.Is(out.err, errSelf):
			failed[out.index] = targets[out.index].failed(out.err)
			failed[out.index].rejected = answered
		}
	}
	return peer{}, slices.DeleteFunc(failed, func(e *seedError) bool { return e == nil }), false
}
