package membership

import (
	"cmp"
	"context"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"time"
)

// maxLinkChecks is how many members a joining node tests, however large the cluster is.
const maxLinkChecks = 16

// linkState is the result of testing the link between a joining node and one member.
type linkState uint8

const (
	linkUp     linkState = iota // each can connect to the other
	linkCut                     // they cannot, but the seed can connect to the member
	memberDown                  // neither can the seed: the member has crashed or is frozen
)

// linkResult is the final state of one member's link.
type linkResult struct {
	member listing
	state  linkState
}

// checkLinks keeps a node from joining if it is cut off from half of the members or more, as when
// it shares an IP family only with its seed p. Such a node would own keys that most callers cannot
// reach, and its failed probes would make healthy members suspect. Members that are down do not
// count. checkLinks returns as soon as a majority of links is certain to be up. The error is
// errCutOff, that of askReach, or that of ctx.
func (c *Cluster) checkLinks(ctx context.Context, p peer) error {
	sample := c.linkSample(p)
	if len(sample) == 0 || c.Joined() {
		return nil
	}
	if err := c.askReach(ctx, p, c.selfProbe()); err != nil {
		return err
	}
	c.join.mu.Lock()
	known := c.join.cutOff
	c.join.mu.Unlock()
	results := make(chan linkResult, len(sample))
	for _, m := range sample {
		// Tests outlive an early return, because members log aborted handshakes.
		c.tasks.Go(func() { results <- linkResult{m, c.testLink(p, m, slices.Contains(known, m))} })
	}
	var cut []listing
	up, pending := 1, len(sample) // the seed is up
	for ; up <= len(cut)+pending; pending-- {
		if pending == 0 {
			c.replaceFormer(p)
			return c.refuseCutOff(cut, up)
		}
		select {
		case r := <-results:
			if r.state == linkUp {
				up++
			} else if r.state == linkCut {
				cut = append(cut, r.member)
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// selfProbe returns the request that makes a member connect back to this node.
func (c *Cluster) selfProbe() ReachRequest {
	return ReachRequest{Name: c.cfg.Name, Boot: c.cfg.Meta.Boot, Addr: c.cfg.Advertise, Probe: c.cfg.Name}
}

// linkSample returns the members to test. The choice depends on the random bits of the boot ids, so
// it is the same in each round: a new sample per round would admit any node in the end.
func (c *Cluster) linkSample(p peer) []listing {
	sample := slices.DeleteFunc(slices.Clone(p.listed), func(m listing) bool {
		return !m.live || m.draining || m.name == c.cfg.Name || m.name == p.id.Name
	})
	slices.SortFunc(sample, func(a, b listing) int {
		return cmp.Compare(bits.Reverse64(a.boot^c.cfg.Meta.Boot), bits.Reverse64(b.boot^c.cfg.Meta.Boot))
	})
	return sample[:min(len(sample), maxLinkChecks)]
}

// testLink asks m to connect back to this node. If that fails or is slow, it asks the seed whether
// m is running. The seed is not asked again about a member that wasCut in the previous round, so
// that one lost packet in many rounds does not admit this node.
func (c *Cluster) testLink(seed peer, m listing, wasCut bool) linkState {
	ctx, cancel := context.WithTimeout(c.ctx, c.tune.contact)
	defer cancel()
	req := c.selfProbe()
	req.To = m.name
	direct, done := linkCut, make(chan struct{})
	c.tasks.Go(func() {
		defer close(done)
		reply, err := c.cfg.Reach(ctx, m.addr, req)
		if err == nil && (reply.Reached <= ReachedByTCP || reply.Reached == ReachedBusy) {
			direct = linkUp
		}
	})
	select {
	case <-done:
		if direct == linkUp {
			return linkUp
		}
	case <-time.After(c.tune.probeTimeout / 5):
	}
	if !wasCut {
		reply, err := c.cfg.Reach(ctx, seed.addr, ReachRequest{Name: req.Name, Boot: req.Boot, Probe: m.name})
		if err == nil && reply.Reached == ReachedNobody {
			return memberDown
		}
	}
	<-done
	return direct
}

// probeMember is the seed's side of testLink. It dials only addresses of live members, so a
// requester cannot use it to scan other hosts.
func (c *Cluster) probeMember(ctx context.Context, name string) Reachability {
	ctx, cancel := context.WithTimeout(ctx, c.tune.probeTimeout)
	defer cancel()
	if m, live := c.roster.get(name); live {
		if id, err := c.cfg.Identify(ctx, m.Addr); err == nil && id.Name == name {
			return ReachedByTCP
		}
	}
	return ReachedNobody
}

// replaceFormer tells the seed of this process if it still lists the previous one at this address.
// This process answers gossip's probes in its place, so the previous one would keep its keys.
func (c *Cluster) replaceFormer(seed peer) {
	former := func(m listing) bool { return m.live && m.addr == c.cfg.Advertise && m.boot != c.cfg.Meta.Boot }
	if slices.ContainsFunc(seed.listed, former) {
		c.pushPullNode(Member{Name: seed.id.Name, Addr: seed.addr})
	}
}

// refuseCutOff records a failed checkLinks and returns its error. The text is stable between
// rounds, because it is logged whenever it changes.
func (c *Cluster) refuseCutOff(cut []listing, up int) error {
	c.join.wasToldToWait(c.tune.admission()) // or nodes with the same problem would found a cluster
	c.join.mu.Lock()
	c.join.cutOff = cut
	c.join.mu.Unlock()
	names := make([]string, len(cut))
	for i, m := range cut {
		names[i] = fmt.Sprintf("%s at %v", m.name, m.addr)
	}
	slices.Sort(names)
	return fmt.Errorf("%w: this node, at %v, and %d of %d running members cannot connect to each other: %s; "+
		"open the port between these hosts in both directions, and set --advertise on all nodes to addresses of an IP family that all have",
		errCutOff, c.cfg.Advertise, len(cut), len(cut)+up, strings.Join(names, ", "))
}
