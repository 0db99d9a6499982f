package membership

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// idle is how long the discovery loop sleeps when it has nothing to look for.
const idle = time.Hour

// reannouncements is how often a node announces itself again after it came back under its name at
// another address. Some members may have heard of its return before they heard of its former end.
const reannouncements = 3

// discovery looks for the cluster: first by the seeds, and later for parts of it that are missing.
// One goroutine owns it.
type discovery struct {
	c         *Cluster
	rnd       *rand.Rand
	failures  int               // failed rounds in a row
	announce  int               // re-announcements still to make
	known     []KnownPeer       // members of JoinConfig.KnownPeers that this node has not met yet
	found     time.Time         // when the cluster was found; zero: not yet
	refusals  map[string]string // the last permanent error that was logged, by seed
	lastTried string            // key of the missing peer that heal contacted last in its rotation

	listenUntil time.Time // until when a node without seeds listens for its cluster; zero: not yet
	caughtUp    bool      // it has read all packets that arrived until then
	founder     bool      // it founded its cluster and did not find one
}

func (c *Cluster) discoveryLoop() {
	d := &discovery{
		c:        c,
		rnd:      c.random(forDiscovery),
		refusals: map[string]string{},
		known:    slices.Clone(c.join.known),
	}
	timer := time.NewTimer(idle)
	defer timer.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.join.wake:
		case <-timer.C:
		}
		timer.Reset(d.step(c.ctx))
	}
}

// step does what is due and returns when to call it again.
func (d *discovery) step(ctx context.Context) time.Duration {
	c := d.c
	active, done := c.join.status()
	switch {
	case !active || c.hasLeft():
		return idle
	case !done:
		return d.findCluster(ctx)
	}
	if d.loneFounder() {
		if d.reconsider(ctx); !c.Joined() {
			return d.findCluster(ctx)
		}
	}
	if d.announce > 0 {
		d.announce--
		c.announce()
	}
	if len(c.join.seeds) > 0 && c.roster.others(c.cfg.Name) == 0 {
		return d.rejoin(ctx)
	}
	c.logMerge()
	began := time.Now()
	d.heal(ctx, healMost)
	return max(d.healInterval()-time.Since(began), c.tune.probeInterval)
}

// healInterval returns the time until the next call of heal.
func (d *discovery) healInterval() time.Duration {
	d.failures = 0
	wait := d.c.tune.rejoin
	if d.c.cfg.Planted.HealRarely {
		wait *= 30
	}
	if d.announce > 0 {
		wait = min(wait, 4*d.c.tune.probeInterval)
	}
	return d.jitter(wait)
}

// jitter returns a random time between 3/4 and 5/4 of mean.
func (d *discovery) jitter(mean time.Duration) time.Duration {
	return mean*3/4 + time.Duration(d.rnd.Int64N(int64(mean/2)+1))
}

// backoff returns the wait after a failed round. It doubles with every failure, up to a limit, and
// starts over when the seeds work.
func (d *discovery) backoff(err error) time.Duration {
	t := &d.c.tune
	wait := min(t.backoffMin<<min(d.failures, 16), t.backoffMax)
	d.failures++
	if errors.Is(err, ErrNameListed) || errors.Is(err, ErrNotAccepted) || errors.Is(err, ErrLedBack) || errors.Is(err, errCutOff) {
		wait = min(wait, 2*t.probeInterval) // this reason may go away soon
	}
	return d.jitter(wait)
}

// findCluster tries to find the cluster.
func (d *discovery) findCluster(ctx context.Context) time.Duration {
	c := d.c
	err := d.round(ctx)
	if err == nil {
		d.succeed(ctx)
		return d.healInterval()
	}
	if ctx.Err() != nil {
		return idle
	}
	reason, listen := d.decideFounding(err)
	c.join.listen(listen > 0)
	switch {
	case reason != "":
		d.foundCluster(reason)
		d.succeed(ctx)
		return d.healInterval()
	case listen > 0:
		return listen
	}
	c.join.note(err)
	d.logRefusals(err)
	var seeds seedErrors
	taken := errors.Is(err, ErrNameTaken)
	if taken || errors.As(err, &seeds) && seeds.permanent() {
		if c.join.giveUp(err) {
			return idle
		}
		if taken {
			c.fail(err)
			return d.backoff(err)
		}
	}
	d.logRetry(err)
	return d.backoff(err)
}

// succeed ends the search after this node has found or founded its cluster.
func (d *discovery) succeed(ctx context.Context) {
	d.found = time.Now()
	d.joinRest(ctx)
	if !d.founder {
		d.listenTogether(ctx)
	}
	_ = d.c.Sync(ctx) // fails only when the Cluster stops
	d.c.join.succeed()
}

// joinRest joins processes that are not yet in the cluster that this node has just found. It looks
// for them at the other seeds and at the addresses of known peers. Nodes that are all started at
// once first find each other in twos and threes. joinRest waits no longer than a probe does.
func (d *discovery) joinRest(ctx context.Context) {
	c := d.c
	var targets []target
	for _, p := range d.missingSeeds(ctx) {
		targets = append(targets, p.target)
	}
	for _, k := range d.unmetPeers(time.Now()) {
		targets = append(targets, k.target())
	}
	if len(targets) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, c.tune.probeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	results := c.probeAll(ctx, targets, &wg)
	for range targets {
		out := <-results
		c.noteAbsence(targets[out.index], out.err)
		if out.err != nil || d.isMember(out.peer) {
			continue
		}
		if err := c.joinPeer(ctx, out.peer); err != nil {
			c.log.Debug().Str("peer", out.peer.id.Name).Err(err).Msg("a known peer answers but cannot be joined yet")
			continue
		}
		d.joinedBy(out.peer)
	}
}

// rejoin tries to find the cluster again when all others are gone.
func (d *discovery) rejoin(ctx context.Context) time.Duration {
	c := d.c
	err := d.round(ctx)
	if err == nil || errors.Is(err, errAlone) {
		return d.healInterval()
	}
	d.logRefusals(err)
	var taken *NameTakenError
	if errors.As(err, &taken) && c.younger(taken) {
		c.fail(err)
	} else {
		d.logRetry(err)
	}
	d.heal(ctx, maxContacts) // the seeds may be gone while lost members are there
	if c.roster.others(c.cfg.Name) > 0 {
		return d.healInterval()
	}
	return d.backoff(err)
}

// round tries all seeds and the known peers that are not yet in the cluster. If none of them takes
// this node in, it tries the hints, which may be of other clusters with the same name. It returns
// nil if a process has taken this node in. Otherwise the error is errAlone or seedErrors.
func (d *discovery) round(ctx context.Context) error {
	c := d.c
	targets, hints, failed := d.targets(ctx)
	p, refused, ok := c.joinAny(ctx, targets)
	if !ok && len(hints) > 0 && !errors.Is(refused, ErrNameTaken) {
		var more seedErrors
		p, more, ok = c.joinAny(ctx, hints)
		if len(targets)+len(failed) > 0 { // only the targets may say that this name is taken
			more = slices.DeleteFunc(more, func(e *seedError) bool { return errors.Is(e.err, ErrNameTaken) })
		}
		refused = append(refused, more...)
	}
	if ok {
		d.joinedBy(p)
		return nil
	}
	for _, se := range refused {
		if se.hint.IsValid() && !se.inCluster() {
			c.candidates.dropHint(se.hint) // the hint was wrong
			continue
		}
		failed = append(failed, se)
	}
	if len(failed) > 0 {
		return failed
	}
	if len(c.join.seeds) > 0 {
		if err := c.checkOwnAddr(ctx); err != nil {
			return seedErrors{{seed: c.cfg.Advertise.String(), err: err}}
		}
	}
	return errAlone
}

// targets returns what a round tries: the seeds in random order, then the known peers that are not
// seeds and not yet in the cluster. hints are the addresses in candidates.
//
// While this node has not found its cluster, other members may have contacted it. They are targets,
// too, since all its seeds may be at other addresses by now.
func (d *discovery) targets(ctx context.Context) (targets, hints []target, failed seedErrors) {
	c := d.c
	targets, failed = c.resolve(ctx)
	d.rnd.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	seen := map[netip.AddrPort]bool{c.cfg.Advertise: true}
	for _, t := range targets {
		for _, a := range t.addrs {
			seen[a] = true
		}
	}
	known := d.unmetPeers(time.Now())
	if d.found.IsZero() {
		for _, m := range c.roster.members() {
			known = append(slices.Clip(known), KnownPeer{Name: m.Name, Addr: m.Addr})
		}
	}
	for _, k := range known {
		if !seen[k.Addr] {
			seen[k.Addr] = true
			targets = append(targets, k.target())
		}
	}
	for _, addr := range c.candidates.hints() {
		if !seen[addr] {
			hints = append(hints, target{name: addr.String(), addrs: []netip.AddrPort{addr}, known: true, hint: true, unverified: true})
		}
	}
	return targets, hints, failed
}

// unmetPeers returns the known peers that this process has not yet seen in its cluster, in order.
// Until the cluster is found, it returns all of them. Afterwards the roster remembers those that
// were seen. A day after the cluster was found, the others are dropped.
func (d *discovery) unmetPeers(now time.Time) []KnownPeer {
	if d.found.IsZero() {
		return d.known
	}
	if now.Sub(d.found) > rememberDead {
		d.known = nil
	}
	d.known = slices.DeleteFunc(d.known, func(k KnownPeer) bool { return d.c.roster.knowsName(k.Name) })
	return d.known
}

// dropKnown drops a known peer whose address now belongs to another cluster.
func (d *discovery) dropKnown(addr netip.AddrPort) {
	d.known = slices.DeleteFunc(d.known, func(k KnownPeer) bool { return k.Addr == addr })
}

func (d *discovery) joinedBy(p peer) {
	clear(d.refusals)
	if p.listsFormer {
		d.announce = reannouncements
	}
	d.c.updates.addJoin(p)
	d.c.log.Info().Str("peer", p.id.Name).Stringer("addr", p.addr).
		Int("members", d.c.roster.others(d.c.cfg.Name)+1).Msg("joined the cluster")
}

// contactedBy wakes a node that waits between two rounds, because a member has contacted it.
func (c *Cluster) contactedBy(name string) {
	if name != c.cfg.Name && !c.Joined() {
		c.join.poke()
	}
}

// logRefusals logs the refusals among the errors of a round, once for each seed and reason.
func (d *discovery) logRefusals(err error) {
	var seeds seedErrors
	if errors.As(err, &seeds) && d.c.ctx.Err() == nil {
		for _, se := range seeds {
			d.logRefusal(se)
		}
	}
}

// logRetry logs now and then why a round has failed. Call it only if another round will follow.
func (d *discovery) logRetry(err error) {
	if d.c.ctx.Err() == nil && d.c.log.allow("round", time.Now()) {
		d.c.log.Warn().Err(err).Int("round", d.failures+1).Msg("no " + d.c.joinsBy() + " could be joined; trying again")
	}
}

// joinsBy names what a round tries, for the log.
func (c *Cluster) joinsBy() string {
	switch {
	case len(c.join.known) == 0:
		return "seed"
	case len(c.join.seeds) == 0:
		return "peer that this node knew"
	}
	return "seed and no peer that this node knew"
}

func (d *discovery) logRefusal(se *seedError) {
	text := se.err.Error()
	switch {
	case d.refusals[se.seed] == text:
		return
	case errors.Is(se.err, errCutOff):
		d.c.log.Error().Str("seed", se.seed).Err(se.err).Msg("not joining until this node reaches most members; trying again")
	case errors.Is(se.err, ErrUnreachable):
		d.c.log.Error().Str("seed", se.seed).Err(se.err).Msg("seed refuses this node until the two reach each other; trying again")
	case permanent(se.err):
		d.c.log.Error().Str("seed", se.seed).Err(se.err).Msg("seed refuses for a reason that will not pass by itself")
	default:
		return
	}
	d.refusals[se.seed] = text
}
