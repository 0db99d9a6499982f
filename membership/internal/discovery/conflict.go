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

	"github.com/meshnode/meshnode/internal/pause"
)

// conflictBacklog is how many conflicts may wait to be resolved. Further ones are dropped, as
// memberlist reports a lasting conflict again and again.
const conflictBacklog = 16

// conflict is a name that was seen at two addresses.
type conflict struct {
	name  string
	known netip.AddrPort
	other netip.AddrPort
}

// conflicts queues the name conflicts that memberlist's callbacks report.
type conflicts struct {
	ch        chan conflict
	replacing atomic.Int32 // calls of replaceMember in progress
}

// report queues x, or drops it if the queue is full. It never blocks.
func (c *conflicts) report(x conflict) {
	select {
	case c.ch <- x:
	default:
	}
}

// conflictLoop resolves the reported conflicts. It runs on its own goroutine.
func (c *Cluster) conflictLoop() {
	for {
		select {
		case x := <-c.conflicts.ch:
			if c.log.allow("conflict "+x.name+x.other.String(), time.Now()) {
				c.resolveName(x)
			}
		case <-c.ctx.Done():
			return
		}
	}
}

// resolveName makes this node stop if the process at the other address is the one to keep the name.
// If it is the name of another member, resolveName finds out whether that member has moved.
func (c *Cluster) resolveName(x conflict) {
	if x.name != c.cfg.Name {
		c.log.Warn().Str("member", x.name).Stringer("known", x.known).Stringer("other", x.other).
			Msg("a member's name was seen at another address")
		c.tasks.Go(func() { // so that this node's own name does not have to wait
			defer c.conflicts.replacing.Add(-1)
			if c.conflicts.replacing.Add(1) <= maxContacts {
				c.replaceMember(x)
			}
		})
		return
	}
	err := c.checkNameAt(c.ctx, x.other)
	var taken *NameTakenError
	switch {
	case !errors.As(err, &taken):
		c.log.Debug().Stringer("other", x.other).Err(err).Msg("this node's name was seen at an address where it is not in use")
	case c.losesName(c.ctx, taken):
		c.fail(err)
	default:
		c.log.Error().Err(err).Msg("another process has this node's name; it is the one that should stop")
	}
}

// replaceMember makes gossip accept the successor of a member that has moved to another address
// while this node was cut off. By itself, gossip keeps the former process until its suspicion times
// out. That takes long, because the others know the successor and do not confirm the suspicion.
//
// The former process counts as dead only if it does not answer, while a younger one does, which
// gossip has let in. If both answer, they decide between themselves. If the former process is alive
// but this node does not reach it, it refutes its death like any other member.
func (c *Cluster) replaceMember(x conflict) {
	old, live := c.roster.get(x.name)
	if !live || old.Addr != x.known {
		return
	}
	next, err := c.identify(c.ctx, x.other)
	if err != nil || next.Name != x.name || next.Boot <= old.Boot {
		return
	}
	if id, err := c.identify(c.ctx, x.known); err == nil && id.Boot == old.Boot || c.hasLeft() {
		return
	}
	c.log.Info().Str("member", x.name).Stringer("known", x.known).Stringer("other", x.other).
		Msg("a member has moved to another address while this node did not hear of it")
	c.injectFault(deadMessage, old, c.cfg.Name)
	// Gossip handles the message after a moment. Then it accepts the successor.
	for i := range maxPushPullTries {
		if !pause.For(c.ctx, c.tune.gossipInterval/8<<i) {
			return
		}
		if m, ok := c.roster.get(x.name); ok && m.Boot != old.Boot {
			return
		}
		c.pushPullNode(Member{Name: x.name, Addr: x.other})
	}
}

// identify asks the process at addr for its identity, within the profile's time limit.
func (c *Cluster) identify(ctx context.Context, addr netip.AddrPort) (Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, c.tune.contact)
	defer cancel()
	return c.cfg.Identify(ctx, addr)
}

// checkNameAt asks the process at addr, where this node's name was seen, for its identity. The
// error is a *NameTakenError if another live process has the name, and ErrNameListed otherwise.
func (c *Cluster) checkNameAt(ctx context.Context, addr netip.AddrPort) error {
	id, err := c.identify(ctx, addr)
	switch {
	case err == nil && id.Name == c.cfg.Name && id.Boot != c.cfg.Meta.Boot:
		return &NameTakenError{Name: c.cfg.Name, Addr: addr, Boot: id.Boot}
	case err == nil:
		return fmt.Errorf("%w: waiting for the cluster to notice that the former %q at %v is gone (%q answers there)",
			ErrNameListed, c.cfg.Name, addr, id.Name)
	}
	return fmt.Errorf("%w: waiting for the cluster to notice that the former %q at %v is gone (nobody answers there)",
		ErrNameListed, c.cfg.Name, addr)
}

// checkDuplicateName decides about a live member that has this node's name at another address.
// After this node has joined, the two are on two sides of a partition that must merge again. Which
// one may stay is then decided separately, by conflictLoop.
func (c *Cluster) checkDuplicateName(ctx context.Context, addr netip.AddrPort, meta Meta) error {
	if c.Joined() {
		c.conflicts.report(conflict{name: c.cfg.Name, known: c.cfg.Advertise, other: addr})
		return nil
	}
	err := c.checkNameAt(ctx, addr)
	var taken *NameTakenError
	if errors.As(err, &taken) {
		return c.duplicateName(taken.Boot, addr, meta.State)
	}
	return err
}

// duplicateName decides about a live process of this node's name. One that serves keeps the name.
// Of two that are both looking for their cluster, the older one keeps it and waits for the younger
// one to stop.
func (c *Cluster) duplicateName(boot uint64, addr netip.AddrPort, state State) error {
	taken := &NameTakenError{Name: c.cfg.Name, Addr: addr, Boot: boot}
	if state == StateJoining && !c.younger(taken) {
		return fmt.Errorf("%w: waiting for a younger %q at %v to stop", ErrNameListed, c.cfg.Name, addr)
	}
	return taken
}

// younger reports whether this process started after the other one. Of two that started at once,
// the one with the larger address counts as younger.
func (c *Cluster) younger(other *NameTakenError) bool {
	if own := c.cfg.Meta.Boot; own != other.Boot {
		return own > other.Boot
	}
	return c.cfg.Advertise.Compare(other.Addr) > 0
}

// maxVoters is how many members are asked which of two processes they list as live.
const maxVoters = 16

// votes is what members know about this process and another one of its name.
type votes struct {
	mine   int // members that list this process
	theirs int // members that list the other one
}

// losesName reports whether this process must give up its name to another live one. The members
// decide. If this process was frozen or cut off until the others had given its name away, none of
// them lists it, however old it is.
//
// If both are listed, as after a partition with one on each side, the younger one loses it. The
// same holds if nobody can be asked. Both processes ask the members that either of them knows, so
// they come to the same result.
func (c *Cluster) losesName(ctx context.Context, other *NameTakenError) bool {
	v := c.countVotes(ctx, other.Addr)
	switch {
	case v.mine > 0 && v.theirs == 0:
		return false
	case v.theirs > 0 && v.mine == 0:
		return true
	}
	return c.younger(other)
}

// countVotes asks members in parallel which of two processes they list as live. It asks some that
// the process at other lists and some that this one lists.
func (c *Cluster) countVotes(ctx context.Context, other netip.AddrPort) votes {
	ctx, cancel := context.WithTimeout(ctx, c.tune.contact)
	defer cancel()
	var addrs []netip.AddrPort
	skip := map[netip.AddrPort]bool{other: true, c.cfg.Advertise: true}
	add := func(addr netip.AddrPort, most int) {
		if !skip[addr] && len(addrs) < most {
			skip[addr] = true
			addrs = append(addrs, addr)
		}
	}
	if states, err := c.remoteStates(ctx, other); err == nil { // empty if it no longer answers
		for i := range states {
			if states[i].live() && validAdvertise(states[i].Addr) {
				add(states[i].Addr, maxVoters/2)
			}
		}
	}
	for _, m := range c.roster.members() {
		add(m.Addr, maxVoters)
	}
	var (
		v  votes
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for _, addr := range addrs {
		wg.Go(func() {
			states, err := c.remoteStates(ctx, addr)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if c.listsSelf(states) {
				v.mine++
			} else if c.listsNameAt(states, other) {
				v.theirs++
			}
		})
	}
	wg.Wait()
	return v
}

// listsNameAt reports whether states list a live process of this node's name at an address.
func (c *Cluster) listsNameAt(states []nodeState, addr netip.AddrPort) bool {
	return slices.ContainsFunc(states, func(s nodeState) bool { return s.Name == c.cfg.Name && s.Addr == addr && s.live() })
}
