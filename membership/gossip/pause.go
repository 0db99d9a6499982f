package membership

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

// pauseVoters is how many members a process asks after a pause.
const pauseVoters = 5

// pauseLoop notices when this process did not run for a while, because it was stopped or the
// machine slept. A process that did not answer for as long as a suspicion lasts may have been
// declared dead and replaced under its name. Nobody tells it, as the others send messages about its
// name to its successor. So it asks.
func (c *Cluster) pauseLoop() {
	ticker := time.NewTicker(c.tune.probeInterval / 2)
	defer ticker.Stop()
	random := c.random(forPauses)
	last := time.Now()
	for {
		c.renewAwake(last)
		select {
		case <-ticker.C:
		case <-c.ctx.Done():
			return
		}
		now := time.Now()
		if c.Overslept(now) {
			c.afterPause(max(now.Sub(last), now.Round(0).Sub(last.Round(0))), random)
			now = time.Now()
		}
		last = now
	}
}

// renewAwake records that this process was running, and a member, at the given time.
func (c *Cluster) renewAwake(at time.Time) { c.awakeUntil.Store(new(at.Add(c.tune.pauseBound()))) }

// Overslept reports whether this process has continued after a pause, and has not yet made sure
// that it is still a member. Requests that piled up during the pause may be read before
// Events.OnPaused is called, so check this for each of them. now is a recent result of time.Now,
// such as when the request was read. Overslept takes no lock.
func (c *Cluster) Overslept(now time.Time) bool {
	until := c.awakeUntil.Load()
	// The wall clock counts too, because the monotonic one stands still while a machine sleeps.
	return until != nil && (now.After(*until) || now.UnixNano() > until.UnixNano())
}

// pauseBound is how long a process may be paused without being declared dead.
func (t *tuning) pauseBound() time.Duration { return time.Duration(t.suspicionMult) * t.probeInterval }

// afterPause asks members whether they still list this process as live, and makes it stop if it was
// replaced. It calls Events.OnPaused before it asks, and again when the process may go on.
func (c *Cluster) afterPause(gap time.Duration, random *rand.Rand) {
	others := c.randomMembers(random, pauseVoters)
	if len(others) == 0 || !c.Joined() || c.hasLeft() {
		return
	}
	c.log.Warn().Int64("paused_ms", gap.Milliseconds()).Msg("this process did not run for a while: asking others whether they still count it in")
	if c.cfg.Events.OnPaused != nil {
		c.cfg.Events.OnPaused(true)
	}
	if c.replaced(others) {
		return // this node stops, and serves nothing until then
	}
	c.renewAwake(time.Now())
	if c.cfg.Events.OnPaused != nil {
		c.cfg.Events.OnPaused(false)
	}
}

// selfStatus is what one member knows about this process.
type selfStatus struct {
	member    Member
	listed    bool
	successor netip.AddrPort // where it lists another process of this name, if valid
	err       error
}

// replaced asks members about this process until one of them lists it as live. It reports whether
// this process must stop. If the members that answer believe this process dead, it joins them again
// first. If none answers, it goes on as before, as the others may be the ones that are gone.
func (c *Cluster) replaced(members []Member) bool {
	ctx, cancel := context.WithTimeout(c.ctx, c.tune.contact)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	answers := make(chan selfStatus, len(members))
	for _, m := range members {
		wg.Go(func() { answers <- c.selfStatusAt(ctx, m) })
	}
	var unaware []Member
	for range members {
		switch s := <-answers; {
		case s.err != nil:
		case s.listed:
			c.log.Info().Str("member", s.member.Name).Msg("this process is still counted in")
			return false
		case s.successor.IsValid():
			var taken *NameTakenError
			if err := c.checkNameAt(ctx, s.successor); errors.As(err, &taken) && c.losesName(c.ctx, taken) {
				c.fail(err)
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
// may have gone to another cluster during the pause.
func (c *Cluster) rejoinAt(m Member) bool {
	t := formerTarget(m)
	p, err := c.inspect(c.ctx, t, m.Addr)
	if errors.Is(err, ErrStranger) {
		c.logStranger(t, err)
	}
	if err != nil || c.joinPeer(c.ctx, p) != nil {
		return false
	}
	c.log.Info().Str("member", p.id.Name).Msg("this process was taken for dead, and is counted in again")
	return true
}

func (c *Cluster) selfStatusAt(ctx context.Context, m Member) selfStatus {
	states, err := c.remoteStates(ctx, m.Addr)
	s := selfStatus{member: m, err: err, listed: c.listsSelf(states)}
	for i := range states {
		if st := &states[i]; st.Name == c.cfg.Name && st.live() && st.Addr != c.cfg.Advertise {
			s.successor = st.Addr
		}
	}
	return s
}
