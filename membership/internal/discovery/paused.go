package discovery

import (
	"context"
	"errors"
	"net/netip"
	"sync"

	"github.com/meshnode/meshnode/membership"
)

// selfStatus is one member's view of this process.
type selfStatus struct {
	member    membership.Member
	listed    bool
	successor netip.AddrPort // where it lists another process of this name, if valid
	err       error
}

// Replaced asks members, after a pause, whether they still list this process as live. If another
// process has won its name, it calls Hooks.Fail and returns true. If the members that answer
// consider this process dead, it rejoins through one of them. If none answers, the node continues,
// because they may be the ones that failed.
func (c *Controller) Replaced(members []membership.Member) bool {
	ctx, cancel := context.WithTimeout(c.ctx, c.tune.ContactTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	answers := make(chan selfStatus, len(members))
	for _, m := range members {
		wg.Go(func() { answers <- c.selfStatusAt(ctx, m) })
	}
	var unaware []membership.Member
	for range members {
		switch s := <-answers; {
		case s.err != nil:
		case s.listed:
			c.log.Info().Str("member", s.member.Name).Msg("still a member after the pause")
			return false
		case s.successor.IsValid():
			var taken *membership.NameTakenError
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
func (c *Controller) rejoinAt(m membership.Member) bool {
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

func (c *Controller) selfStatusAt(ctx context.Context, m membership.Member) selfStatus {
	states, err := c.list.RemoteState(ctx, m.Addr)
	s := selfStatus{member: m, err: err, listed: c.listsSelf(states)}
	for i := range states {
		if st := &states[i]; st.Name == c.cfg.Name && st.Live() && st.Addr != c.cfg.Advertise {
			s.successor = st.Addr
		}
	}
	return s
}
