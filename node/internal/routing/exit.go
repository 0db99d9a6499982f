package routing

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node/internal/reach"
	"github.com/meshnode/meshnode/transport/mux"
)

// pingsPerRound are sent in the first half of a round, so that a lost packet does not look like an exit.
const pingsPerRound = 4

// NoteOrderlyClose records an event of mux.Config.OnOrderlyClose.
func (ls *Links) NoteOrderlyClose(by mux.Identity) {
	if p := ls.router.View().Peers[by.Name]; p != nil && p.boot == by.Boot {
		now := ls.router.Now()
		p.link.apply(func(m reach.Machine) reach.Machine { return m.Closed(now) })
	}
}

// HasExited reports whether another process answers at p's address, or that address refuses connections and gossip pings go
// unanswered too. A client has no gossip, so it relies on the refusal. The result is false if ctx is done first.
func (ls *Links) HasExited(ctx context.Context, p *Peer) bool {
	m, err := ls.probeSince(ctx, p, 0)
	if err != nil || ls.cfg.External {
		return m.Latest().SuggestsExit(p.boot)
	}
	if m.NeedsPings(ls.router.Now()) {
		if ended := ls.joinPings(p); !m.HasExited(ls.router.Now()) {
			select {
			case <-ended:
			case <-ctx.Done():
			}
		}
	}
	return p.link.reach.Load().HasExited(ls.router.Now())
}

// HasExitedSince is HasExited for the process with a boot id, which had a connection at the time since, a Router.Now value. An orderly
// close stands in for the pings: the other end has dropped the connection too, so none of its calls can start.
func (ls *Links) HasExitedSince(ctx context.Context, p *Peer, boot uint64, since time.Duration) bool {
	probe := ls.ProbeSince(ctx, p, since)
	if probe.Outcome != reach.Refused || boot != p.boot {
		return probe.IsReplaced(boot)
	}
	return p.link.reach.Load().HasClosedSince(since) || ls.HasExited(ctx, p)
}

// Liveness is the result of CheckLiveness.
type Liveness uint8

// The results.
const (
	Undecided Liveness = iota // as after a timeout
	Alive                     // the process has answered a dial or a gossip ping
	Exited                    // see HasExited
)

// CheckLiveness is like HasExited, but waits for a new probe and for fresh pings, and also finds out whether p is alive.
func (ls *Links) CheckLiveness(ctx context.Context, p *Peer) Liveness {
	probe := ls.ProbeSince(ctx, p, ls.router.Now())
	switch {
	case probe.IsReplaced(p.boot):
		return Exited
	case probe.HasAnswer():
		return Alive
	}
	select {
	case <-ls.joinPings(p):
	case <-ctx.Done():
		return Undecided
	}
	switch m := p.link.reach.Load(); {
	case m.HasExited(ls.router.Now()):
		return Exited
	case !m.AnswersPings():
		return Undecided
	case ls.ProbeSince(ctx, p, ls.router.Now()).IsReplaced(p.boot): // A successor answers pings under the same name.
		return Exited
	}
	return Alive
}

// joinPings returns a channel that is closed when the round of pings in flight ends, and starts one if there is none.
func (ls *Links) joinPings(p *Peer) (ended <-chan struct{}) {
	l := p.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pings != nil {
		return l.pings
	}
	if !ls.probes.Enter() {
		return ls.ctx.Done()
	}
	l.pings = make(chan struct{})
	go func() {
		defer ls.probes.Leave()
		round := reach.Pings{Answered: ls.answersPings(p), Ended: ls.router.Now()}
		l.mu.Lock()
		defer l.mu.Unlock()
		if ls.ctx.Err() == nil {
			l.reach.Store(new(l.reach.Load().Pinged(round)))
			go ls.keepPinging(p, round)
		}
		close(l.pings)
		l.pings = nil
	}()
	return l.pings
}

// keepPinging pings p for as long as an unanswered round makes HasExited true. One ping is always in flight, so a process that
// has only stalled answers as soon as it resumes, which ends the takeover. Stop does not wait for that ping.
func (ls *Links) keepPinging(p *Peer, round reach.Pings) {
	for ls.ctx.Err() == nil && p.link.reach.Load().ReliesOn(round, ls.router.Now()) {
		earliest := time.Now().Add(DefaultProbeTimeout(ls.cfg.Profile)) // A ping may also fail at once.
		if !ls.router.Cluster().Ping(p.Name()) {
			pause.Sleep(ls.ctx, time.Until(earliest))
			continue
		}
		answer := reach.Pings{Answered: true, Ended: ls.router.Now()}
		p.link.apply(func(m reach.Machine) reach.Machine { return m.Pinged(answer) })
		if ls.cfg.OnAnswer != nil {
			ls.cfg.OnAnswer(p.Name())
		}
	}
}

// answersPings waits for 50 ms (WAN: 500 ms), or for several round trips if those are longer. Unlike Config.ProbeTimeout, that need not
// outlast a busy process, because the dial was refused too.
func (ls *Links) answersPings(p *Peer) bool {
	timeout := DefaultProbeTimeout(ls.cfg.Profile)
	round, stop := ls.newPinger(p, timeout).withTimeout(ls.ctx, p.LikelyLatency().Dial, 0)
	defer stop()
	answered := make(chan struct{}, 1)
	for sent := 0; ; sent++ {
		var next <-chan time.Time
		if sent < pingsPerRound {
			next = time.After(timeout / (2 * pingsPerRound))
			go func() { // Like gossip's own probes, it ends within gossip's timeout, and Stop does not wait for it.
				if ls.router.Cluster().Ping(p.Name()) {
					pause.Wake(answered)
				}
			}()
		}
		select {
		case <-answered:
			return true
		case <-round.Done():
			return false
		case <-next:
		}
	}
}
