package routing

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/node/internal/reach"
	"github.com/meshnode/meshnode/node/internal/stats"
)

// State returns what this node knows about the way to p. It does not wait.
func (ls *Links) State(p *Peer) reach.State { return p.link.reach.Load().State(ls.paths(p)) }

// IsDown reports whether State is reach.Down. It is fast enough for every call.
func (ls *Links) IsDown(p *Peer) bool {
	until := p.link.reach.Load().DownUntil()
	return until != 0 && ls.router.Now() < until && ls.State(p) == reach.Down
}

func (ls *Links) paths(p *Peer) reach.Paths {
	at := reach.Paths{Now: ls.router.Now(), Silence: p.Silence(p.boot), RoundTrip: p.LikelyLatency().RoundTrip}
	for _, handle := range p.link.conns {
		switch path := handle.Path(); {
		case path.Conn == nil:
			at.Failed = at.Failed || path.DialFailed || path.Unresponsive
		case path.Conn.Relay() == "":
			at.Direct = true
		default:
			at.Relayed = true
		}
	}
	return at
}

// Probe returns the state of p after a fresh probe, which is never reach.Unknown. The peer must respond within
// Config.ProbeTimeout, or as long as its measured latency requires. Probe fails if ctx is done or the node stops.
func (ls *Links) Probe(ctx context.Context, p *Peer) (reach.State, error) {
	asked := ls.router.Now() // A confirmation must not expire because the probe is slow.
	m, err := ls.probeSince(ctx, p, 0)
	return m.ProbedState(asked), err
}

// Takeover is the result of probing the owners that rank before this node.
type Takeover struct {
	// Reachable is the first owner that has answered. Unless it is nil, this node must not serve the key.
	Reachable *Peer
	// Failed are the owners before that one.
	Failed []string
	// Unconfirmed is the first of those that is not reach.Down, or nil.
	Unconfirmed *Peer
	// SuggestsExit says that the process of one of those seems to be gone.
	SuggestsExit bool
}

// ProbeOwners probes owners in order, until one answers. It fails like Probe.
func (ls *Links) ProbeOwners(ctx context.Context, v *View, owners []string) (t Takeover, _ error) {
	asked := ls.router.Now()
	for i, name := range owners {
		p := v.Peers[name]
		if p == nil {
			continue // no longer a live member
		}
		m, err := ls.probeSince(ctx, p, 0)
		switch state := m.ProbedState(asked); {
		case err != nil:
			return Takeover{}, err
		case state.IsReachable():
			t.Reachable = p
			return t, nil
		case state != reach.Down && t.Unconfirmed == nil:
			t.Unconfirmed = p
		}
		t.Failed = owners[:i+1]
		t.SuggestsExit = t.SuggestsExit || m.Latest().SuggestsExit(p.boot)
	}
	return t, nil
}

// ProbeSince returns a probe of p that began no earlier than since, which is a Router.Now value. If ctx is done first, it returns the zero
// Probe, which proves nothing.
func (ls *Links) ProbeSince(ctx context.Context, p *Peer, since time.Duration) reach.Probe {
	m, _ := ls.probeSince(ctx, p, since)
	return m.Latest()
}

// sharedProbe is a probe in flight.
type sharedProbe struct {
	done   chan struct{}
	result reach.Machine // valid once done is closed
}

// probeSince returns p's machine once its latest probe is fresh, and has not begun before since.
func (ls *Links) probeSince(ctx context.Context, p *Peer, since time.Duration) (reach.Machine, error) {
	for {
		if m := *p.link.reach.Load(); m.Latest().Began >= since && m.IsFresh(ls.paths(p)) {
			return m, nil
		}
		probe := ls.joinProbe(p)
		if probe == nil {
			return reach.Machine{}, context.Canceled
		}
		select {
		case <-probe.done:
		case <-ctx.Done():
			return reach.Machine{}, ctx.Err()
		}
		if probe.result.Latest().Began >= since {
			return probe.result, nil
		}
	}
}

// joinProbe returns the probe in flight, and starts one if there is none. The probe has its own goroutine, because the first
// caller's deadline may expire before those of the others. joinProbe returns nil if the node is stopping.
func (ls *Links) joinProbe(p *Peer) *sharedProbe {
	l := p.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.probe != nil || !ls.probes.Enter() {
		return l.probe
	}
	l.probe = &sharedProbe{done: make(chan struct{})}
	go func() {
		defer ls.probes.Leave()
		found := ls.newPinger(p, ls.cfg.ProbeTimeout).probe(ls.ctx)
		if found.HasAnswer() && !found.SuggestsExit(p.boot) && ls.cfg.OnAnswer != nil {
			ls.cfg.OnAnswer(p.Name())
		}
		found.Ended = ls.router.Now()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.probe.result = l.reach.Load().Probed(found)
		l.reach.Store(&l.probe.result)
		close(l.probe.done)
		l.probe = nil
	}()
	return l.probe
}

// ConfirmDown records that neither this node nor another one could reach the named members. Calls
// bypass them, and gossip suspects them immediately.
func (ls *Links) ConfirmDown(v *View, names []string) {
	for _, name := range names {
		p := v.Peers[name]
		if p == nil {
			continue
		}
		at := ls.paths(p)
		if !ls.IsDown(p) && p.link.takeoverLog.allow(at.Now) {
			ls.repeats.Warn().Str("member", name).Msg("member is unreachable from this node and another one: calls for its keys go to fallback owners, or wait where takeover is disabled")
		}
		p.link.apply(func(m reach.Machine) reach.Machine { return m.Confirmed(at) })
		ls.suspect(p)
	}
}

// RefuteDown records that another node reaches p, so that calls stop bypassing it.
func (ls *Links) RefuteDown(p *Peer) { p.link.apply(reach.Machine.Refuted) }

func (l *link) apply(event func(reach.Machine) reach.Machine) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reach.Store(new(event(*l.reach.Load())))
}

func (ls *Links) suspect(p *Peer) {
	if cluster := ls.router.Cluster(); cluster != nil {
		ls.cfg.Stats.Add(stats.Suspicions)
		ls.router.Journal.RecordSuspicion(p.Name(), p.boot)
		cluster.Suspect(p.Name(), p.boot)
	}
}
