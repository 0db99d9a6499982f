package discovery

import (
	"cmp"
	"context"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// maxLinkChecks is how many members a joining node tests, however large the cluster is.
const maxLinkChecks = 16

// linkState is the result of testing the link between a joining node and one member.
type linkState uint8

const (
	linkUp     linkState = iota // each can connect to the other
	linkCut                     // the link fails, although the seed can connect to the member
	memberDown                  // the seed cannot connect either: the member has crashed or is paused
)

type linkResult struct {
	member listedMember
	state  linkState
}

// checkLinks stops this node from joining if it cannot connect with half or more of the sampled
// members, for example because it shares an IP family only with its seed p. Such a node would own
// keys that most callers cannot reach, and its failed probes would make healthy members suspect.
// The seed counts as one working link, and members that are down do not count. checkLinks returns
// once a majority is certain to be up, or at once if this node has joined or is needed. Errors: errIsolated,
// and those of requestReach and ctx.
func (c *Controller) checkLinks(ctx context.Context, p peer) error {
	sample := c.linkSample(p)
	if len(sample) == 0 || c.Joined() || c.isOnlyServer(p) {
		return nil
	}
	if err := c.requestReach(ctx, p, c.selfProbe()); err != nil {
		return err
	}
	c.join.mu.Lock()
	known := c.join.unreachable
	c.join.mu.Unlock()
	results := make(chan linkResult, len(sample))
	for _, m := range sample {
		// Tests outlive an early return, because members log aborted handshakes.
		c.tasks.Go(func() { results <- linkResult{m, c.testLink(p, m, slices.Contains(known, m))} })
	}
	var cut []listedMember
	up, pending := 1, len(sample) // the seed is up
	for ; up <= len(cut)+pending; pending-- {
		if pending == 0 {
			c.replacePrevious(p)
			return c.rejectIsolated(cut, up)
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

// isOnlyServer reports whether this node has a service that no member in p's list serves. Calls through relays are then
// better than none.
func (c *Controller) isOnlyServer(p peer) bool {
	if c.cfg.Services == nil {
		return false
	}
	for service := range c.cfg.Services().All() {
		serves := func(m listedMember) bool {
			_, available := m.services.Has(service)
			return available && m.live && !m.draining && m.name != c.cfg.Name
		}
		if !slices.ContainsFunc(p.listed, serves) {
			return true
		}
	}
	return false
}

// selfProbe returns the request that makes a member connect back to this node.
func (c *Controller) selfProbe() member.ReachRequest {
	return member.ReachRequest{Name: c.cfg.Name, Boot: c.cfg.Meta.Boot, Addr: c.cfg.Advertise, Probe: c.cfg.Name}
}

// linkSample returns the members to test. The choice depends on the random bits of the boot ids, so
// it is the same in each round: a new sample per round would eventually admit any node.
func (c *Controller) linkSample(p peer) []listedMember {
	sample := slices.DeleteFunc(slices.Clone(p.listed), func(m listedMember) bool {
		return !m.live || m.draining || m.name == c.cfg.Name || m.name == p.id.Name
	})
	slices.SortFunc(sample, func(a, b listedMember) int {
		return cmp.Compare(bits.Reverse64(a.boot^c.cfg.Meta.Boot), bits.Reverse64(b.boot^c.cfg.Meta.Boot))
	})
	return sample[:min(len(sample), maxLinkChecks)]
}

// testLink asks m to connect back to this node. If that fails or is slow, it asks the seed whether
// m is running. The seed is not asked again about a member that wasCut in the previous round, so
// that one lost packet in many rounds does not admit this node.
func (c *Controller) testLink(seed peer, m listedMember, wasCut bool) linkState {
	ctx, cancel := context.WithTimeout(c.ctx, c.tune.ContactTimeout)
	defer cancel()
	req := c.selfProbe()
	req.To = m.name
	direct := linkCut
	done := make(chan struct{})
	c.tasks.Go(func() {
		defer close(done)
		reply, err := c.cfg.Reach(ctx, m.addr, req)
		if err == nil && (reply.Reached <= member.ReachTCPOnly || reply.Reached == member.ReachBusy) {
			direct = linkUp
		}
	})
	select {
	case <-done:
		if direct == linkUp {
			return linkUp
		}
	case <-time.After(c.tune.ProbeTimeout / 5):
	}
	if !wasCut {
		reply, err := c.cfg.Reach(ctx, seed.addr, member.ReachRequest{Name: req.Name, Boot: req.Boot, Probe: m.name, To: seed.id.Name})
		if err == nil && reply.Reached == member.ReachNoAnswer {
			return memberDown
		}
	}
	<-done
	return direct
}

// probeMember is the seed's side of testLink: it returns ReachTCPOnly if the named member answers,
// and otherwise ReachNoAnswer. It contacts only live members, so it cannot be used to scan hosts.
func (c *Controller) probeMember(ctx context.Context, name string) member.Reachability {
	ctx, cancel := context.WithTimeout(ctx, c.tune.ProbeTimeout)
	defer cancel()
	if m, live := c.roster.Get(name); live {
		if id, err := c.contact(ctx, member.Identity{Name: name, Boot: m.Boot}, m.Addr); err == nil && id.Name == name {
			return member.ReachTCPOnly
		}
	}
	return member.ReachNoAnswer
}

// replacePrevious announces this process to the seed if the seed still lists the previous process
// at this address. This process answers the probes for it, so the stale entry would otherwise stay
// alive and keep its keys.
func (c *Controller) replacePrevious(seed peer) {
	former := func(m listedMember) bool { return m.live && m.addr == c.cfg.Advertise && m.boot != c.cfg.Meta.Boot }
	if slices.ContainsFunc(seed.listed, former) {
		c.hooks.PushPull(member.Info{Name: seed.id.Name, Addr: seed.addr})
	}
}

// rejectIsolated defers the join and returns errIsolated for the unreachable members in cut and up
// working links. The text is stable between rounds, because it is logged whenever it changes.
func (c *Controller) rejectIsolated(cut []listedMember, up int) error {
	c.join.deferJoin(c.admissionWait()) // or isolated nodes would form their own cluster
	c.join.mu.Lock()
	c.join.unreachable = cut
	c.join.mu.Unlock()
	names := make([]string, len(cut))
	for i, m := range cut {
		names[i] = fmt.Sprintf("%s at %v", m.name, m.addr)
	}
	slices.Sort(names)
	return fmt.Errorf("%w: this node, at %v, and %d of %d running members cannot connect to each other: %s; "+
		"open the port between these hosts in both directions, and set --advertise on all nodes to addresses of an IP family that all have",
		errIsolated, c.cfg.Advertise, len(cut), len(cut)+up, strings.Join(names, ", "))
}
