package discovery

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// conflictBacklog is the queue size of conflictLoop. Excess conflicts are dropped, because
// memberlist reports a persistent conflict repeatedly.
const conflictBacklog = 16

// conflict is a name that was seen at two addresses.
type conflict struct {
	name  string
	known netip.AddrPort
	other netip.AddrPort
}

// ReportConflict queues the resolution of a name that is listed at known and was seen at other. It
// never blocks: if the queue is full, it drops the report.
func (c *Controller) ReportConflict(name string, known, other netip.AddrPort) {
	select {
	case c.conflicts <- conflict{name, known, other}:
	default:
	}
}

// conflictLoop resolves the reported conflicts, rate-limited by name and address.
func (c *Controller) conflictLoop() {
	for {
		select {
		case x := <-c.conflicts:
			if c.log.Allow("conflict "+x.name+x.other.String(), time.Now()) {
				c.resolveName(x)
			}
		case <-c.ctx.Done():
			return
		}
	}
}

// resolveName fails this node if the conflict is about its own name and the other process wins. For
// another member's name, it checks whether that member has moved.
func (c *Controller) resolveName(x conflict) {
	if x.name != c.cfg.Name {
		c.log.Warn().Str("member", x.name).Stringer("known", x.known).Stringer("other", x.other).
			Msg("name conflict: a member's name was seen at another address")
		c.tasks.Go(func() { // asynchronous, so that it cannot delay a conflict about this node's name
			defer c.replacing.Add(-1)
			if c.replacing.Add(1) <= maxContacts {
				c.replaceMember(x)
			}
		})
		return
	}
	err := c.checkNameAt(c.ctx, x.other)
	var taken *member.NameTakenError
	switch {
	case !errors.As(err, &taken):
		c.log.Debug().Stringer("other", x.other).Err(err).Msg("this node's name was seen at an address where it is not in use")
	case c.losesName(c.ctx, taken):
		c.hooks.Fail(err)
	default:
		c.log.Error().Err(err).Msg("another process has this node's name and is expected to stop")
	}
}

// replaceMember makes memberlist accept a member that restarted at another address while this node
// was partitioned. Otherwise memberlist keeps the previous process until its suspicion times out,
// which is slow because the other members know the successor and do not confirm it.
//
// The previous process is declared dead only if it does not answer and a younger one does. If both
// answer, they resolve the conflict themselves. If the previous process is alive but unreachable
// from here, it refutes the death as usual.
func (c *Controller) replaceMember(x conflict) {
	old, live := c.roster.Get(x.name)
	if !live || old.Addr != x.known {
		return
	}
	next, err := c.Identify(c.ctx, x.other)
	if err != nil || next.Name != x.name || next.Boot <= old.Boot {
		return
	}
	if id, err := c.Identify(c.ctx, x.known); err == nil && id.Boot == old.Boot || c.hooks.HasLeft() {
		return
	}
	c.log.Info().Str("member", x.name).Stringer("known", x.known).Stringer("other", x.other).
		Msg("member restarted at another address; removing its previous process")
	if n, _, ok := c.list.Lookup(old.Name, old.Boot); ok {
		c.list.InjectDead(n, c.cfg.Name)
	}
	// memberlist applies the message asynchronously, and only then accepts the successor.
	for i := range MaxPushPullTries {
		if !pause.Sleep(c.ctx, c.tune.SettleDelay(i)) {
			return
		}
		if m, ok := c.roster.Get(x.name); ok && m.Boot != old.Boot {
			return
		}
		c.hooks.PushPull(member.Info{Name: x.name, Addr: x.other})
	}
}

// Identify asks the process at addr for its identity, within ContactTimeout.
func (c *Controller) Identify(ctx context.Context, addr netip.AddrPort) (member.Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, c.tune.ContactTimeout)
	defer cancel()
	return c.cfg.Identify(ctx, addr)
}

// checkNameAt asks the process at addr, where this node's name was seen, for its identity. The
// error is a *NameTakenError if another live process has the name, and ErrNameNotReleased
// otherwise.
func (c *Controller) checkNameAt(ctx context.Context, addr netip.AddrPort) error {
	id, err := c.Identify(ctx, addr)
	switch {
	case err == nil && id.Name == c.cfg.Name && id.Boot != c.cfg.Meta.Boot:
		return &member.NameTakenError{Name: c.cfg.Name, Addr: addr, Boot: id.Boot}
	case err == nil:
		return fmt.Errorf("%w: waiting for the cluster to detect that the previous %q at %v is dead (%q answers there)",
			member.ErrNameNotReleased, c.cfg.Name, addr, id.Name)
	}
	return fmt.Errorf("%w: waiting for the cluster to detect that the previous %q at %v is dead (no answer there)",
		member.ErrNameNotReleased, c.cfg.Name, addr)
}

// checkDuplicateName returns the join error when a peer lists a live process with this node's name
// at addr, with meta. If this node has already joined, the two are on different sides of a
// partition that must heal, so it returns nil and leaves the conflict to conflictLoop.
func (c *Controller) checkDuplicateName(ctx context.Context, addr netip.AddrPort, meta member.Meta) error {
	if c.Joined() {
		c.ReportConflict(c.cfg.Name, c.cfg.Advertise, addr)
		return nil
	}
	err := c.checkNameAt(ctx, addr)
	if taken, ok := errors.AsType[*member.NameTakenError](err); ok {
		return c.duplicateName(taken.Boot, addr, meta.State)
	}
	return err
}

// duplicateName returns the join error for another live process with this node's name. A process
// that has joined keeps the name. If both are still joining, the older one keeps it and waits for
// the younger one to stop.
func (c *Controller) duplicateName(boot uint64, addr netip.AddrPort, state member.State) error {
	taken := &member.NameTakenError{Name: c.cfg.Name, Addr: addr, Boot: boot}
	if state == member.StateJoining && !c.younger(taken) {
		return fmt.Errorf("%w: waiting for a younger %q at %v to stop", member.ErrNameNotReleased, c.cfg.Name, addr)
	}
	return taken
}

// younger reports whether this process started after the other one. Of two that started at once,
// the one with the larger address counts as younger.
func (c *Controller) younger(other *member.NameTakenError) bool {
	if own := c.cfg.Meta.Boot; own != other.Boot {
		return own > other.Boot
	}
	return c.cfg.Advertise.Compare(other.Addr) > 0
}

// maxVoters is how many members are asked which of two processes they list as live.
const maxVoters = 16

// votes counts which of two processes with this node's name the members list as live.
type votes struct {
	mine   int // members that list this process
	theirs int // members that list the other one
}

// losesName reports whether this process must give up its name to another live process. The members
// decide: a process that none of them lists, because it was replaced while paused or partitioned,
// loses regardless of its age.
//
// If both are listed, as after a partition with one on each side, or if no member answers, the
// younger one loses. Both processes ask members from both sides, so they reach the same result.
func (c *Controller) losesName(ctx context.Context, other *member.NameTakenError) bool {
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
func (c *Controller) countVotes(ctx context.Context, other netip.AddrPort) votes {
	ctx, cancel := context.WithTimeout(ctx, c.tune.ContactTimeout)
	defer cancel()
	var addrs []netip.AddrPort
	skip := map[netip.AddrPort]bool{other: true, c.cfg.Advertise: true}
	add := func(addr netip.AddrPort, limit int) {
		if !skip[addr] && len(addrs) < limit {
			skip[addr] = true
			addrs = append(addrs, addr)
		}
	}
	if states, err := c.list.RemoteState(ctx, other); err == nil { // empty if it no longer answers
		for i := range states {
			if states[i].Live() && endpoint.ValidAddr(states[i].Addr) {
				add(states[i].Addr, maxVoters/2)
			}
		}
	}
	for _, m := range c.roster.Members() {
		add(m.Addr, maxVoters)
	}
	var (
		v  votes
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for _, addr := range addrs {
		wg.Go(func() {
			states, err := c.list.RemoteState(ctx, addr)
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
func (c *Controller) listsNameAt(states []swim.Node, addr netip.AddrPort) bool {
	return slices.ContainsFunc(states, func(s swim.Node) bool { return s.Name == c.cfg.Name && s.Addr == addr && s.Live() })
}

// selfStatus is one member's view of this process.
type selfStatus struct {
	member    member.Info
	listed    bool
	successor netip.AddrPort // where it lists another process of this name, if valid
	err       error
}

// Replaced asks members, after a pause, whether they still list this process as live. If another
// process has won its name, it calls Hooks.Fail and returns true. If the members that answer
// consider this process dead, it rejoins through one of them. If none answers, the node continues,
// because they may be the ones that failed.
func (c *Controller) Replaced(members []member.Info) bool {
	ctx, cancel := context.WithTimeout(c.ctx, c.tune.ContactTimeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	answers := make(chan selfStatus, len(members))
	for _, m := range members {
		wg.Go(func() { answers <- c.selfStatusAt(ctx, m) })
	}
	var unaware []member.Info
	for range members {
		switch s := <-answers; {
		case s.err != nil:
		case s.listed:
			c.log.Info().Str("member", s.member.Name).Msg("still a member after the pause")
			return false
		case s.successor.IsValid():
			var taken *member.NameTakenError
			if err := c.checkNameAt(ctx, s.successor); errors.As(err, &taken) && c.losesName(c.ctx, taken) {
				c.hooks.Fail(err)
				return true
			}
		default:
			unaware = append(unaware, s.member)
		}
	}
	for _, m := range unaware {
		if c.rejoinAt(m) {
			break
		}
	}
	return false
}

// rejoinAt joins the process at a member's address, and reports whether that worked. The address
// may have been reassigned to another cluster during the pause.
func (c *Controller) rejoinAt(m member.Info) bool {
	t := memberTarget(m)
	p, err := c.inspect(c.ctx, t, m.Addr)
	if errors.Is(err, ErrForeignCluster) {
		c.logForeign(t, err)
	}
	if err != nil || c.joinPeer(c.ctx, p) != nil {
		return false
	}
	c.log.Info().Str("member", p.id.Name).Msg("rejoined after being declared dead during the pause")
	return true
}

func (c *Controller) selfStatusAt(ctx context.Context, m member.Info) selfStatus {
	states, err := c.list.RemoteState(ctx, m.Addr)
	s := selfStatus{member: m, err: err, listed: c.listsSelf(states)}
	for _, st := range states {
		if st.Name == c.cfg.Name && st.Live() && st.Addr != c.cfg.Advertise {
			s.successor = st.Addr
		}
	}
	return s
}
