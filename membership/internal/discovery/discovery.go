package discovery

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/lookup"
	"github.com/meshnode/meshnode/membership/internal/roster"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
)

// idleDelay is how long discoveryLoop sleeps when it has no work, unless it is woken.
const idleDelay = time.Hour

// reannouncements is how many times a node gossips its metadata again after restarting at another
// address. Members that received its alive message before the death of its previous process have
// ignored it.
const reannouncements = 3

// search is the state of discoveryLoop, which first joins the cluster and then keeps reconnecting
// to missing members. Only that goroutine uses it.
type search struct {
	c         *Controller
	rnd       *rand.Rand
	names     *lookup.Resolver
	failures  int                // consecutive failed rounds
	known     []member.KnownPeer // the known peers that have not appeared in the roster yet
	found     time.Time          // when the cluster was found; zero: not yet
	refusals  map[string]string  // the last permanent error that was logged, by seed
	lastTried string             // name of the last peer that heal contacted in its rotation

	firstAnswersDue time.Time // see expectsAnswer
	hasLoggedRetry  bool

	listenUntil  time.Time // until when a node without seeds listens for its cluster; zero: not yet
	drained      bool      // drainPackets has run after listenUntil
	bootstrapped bool      // this node started a new cluster instead of joining one
}

func (c *Controller) discoveryLoop() {
	d := &search{
		c:        c,
		rnd:      c.cfg.Rand,
		names:    lookup.New(c.cfg.Network, c.tune.ProbeTimeout, func() { pause.Wake(c.join.wake) }),
		refusals: map[string]string{},
		known:    slices.Clone(c.join.known),
	}
	defer d.names.Close()
	timer := time.NewTimer(idleDelay)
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

// step runs one iteration of discoveryLoop and returns the delay until the next.
func (d *search) step(ctx context.Context) time.Duration {
	c := d.c
	active, done := c.join.status()
	switch {
	case !active || c.hooks.HasLeft():
		return idleDelay
	case !done:
		return d.findCluster(ctx)
	}
	if d.bootstrappedAlone() {
		if d.recheckBootstrap(ctx); !c.Joined() {
			return d.findCluster(ctx)
		}
	}
	if c.join.announcements.Load() > 0 {
		c.join.announcements.Add(-1)
		c.hooks.Announce()
	}
	if c.hasSeeds() && c.roster.Others(c.cfg.Name) == 0 {
		return d.rejoin(ctx)
	}
	c.logMerge()
	began := time.Now()
	d.heal(ctx, maxHealPeers)
	return max(d.healInterval()-time.Since(began), c.tune.ProbeInterval)
}

// healInterval resets the backoff and returns the jittered time until the next call of heal.
func (d *search) healInterval() time.Duration {
	d.failures = 0
	wait := d.c.tune.HealInterval
	if d.c.join.announcements.Load() > 0 {
		wait = min(wait, 4*d.c.tune.ProbeInterval)
	}
	return d.jitter(wait)
}

// jitter returns a random time between 3/4 and 5/4 of mean.
func (d *search) jitter(mean time.Duration) time.Duration {
	return mean*3/4 + time.Duration(d.rnd.Int64N(int64(mean/2)+1))
}

// backoff returns the delay after a failed round. It doubles with each consecutive failure, up to
// BackoffMax.
func (d *search) backoff(err error) time.Duration {
	t := d.c.tune
	wait := backoff.Delay(d.failures, t.BackoffMin, t.BackoffMax)
	d.failures++
	if errors.Is(err, member.ErrNameNotReleased) || errors.Is(err, errNotAccepted) || errors.Is(err, errLoopsBack) || errors.Is(err, errIsolated) {
		wait = min(wait, 2*t.ProbeInterval) // this reason may go away soon
	}
	return d.jitter(wait)
}

// findCluster runs one join round, bootstraps a cluster if appropriate, and returns the delay until
// the next step.
func (d *search) findCluster(ctx context.Context) time.Duration {
	c := d.c
	began := time.Now()
	err := d.round(ctx)
	if err == nil {
		failed := d.joinRemaining(ctx, time.Since(began))
		if err = d.checkOtherCAs(failed); err != nil {
			d.found = time.Time{} // What it has found is not the cluster.
		}
	}
	if err == nil {
		d.succeed(ctx)
		return d.healInterval()
	}
	if ctx.Err() != nil {
		return idleDelay
	}
	reason, listen := d.decideBootstrap(err)
	c.join.setListening(listen > 0)
	switch {
	case reason != "":
		d.bootstrap(reason)
		d.joinRemaining(ctx, 0)
		d.succeed(ctx)
		return d.healInterval()
	case listen > 0:
		return listen
	}
	c.join.setError(err)
	d.logRefusals(err)
	var seeds seedErrors
	taken := errors.Is(err, member.ErrNameTaken)
	if taken || errors.As(err, &seeds) && seeds.permanent() {
		if c.join.abort(err) {
			return idleDelay
		}
		if taken {
			c.hooks.Fail(err)
			return d.backoff(err)
		}
	}
	d.logRetry(err)
	return d.backoff(err)
}

// succeed completes the search after this node has joined or bootstrapped a cluster.
func (d *search) succeed(ctx context.Context) {
	if !d.bootstrapped {
		d.listenForCluster(ctx)
	}
	_ = d.c.hooks.Sync(ctx) // fails only when the Cluster stops
	d.c.join.succeed()
}

// checkOtherCAs fails if the members found are all still joining, and at least as many seeds have another CA or secret.
// Those seeds are most likely the running cluster, so the members found would form a second one. Known peers do not count,
// because their addresses may have been reassigned.
func (d *search) checkOtherCAs(refused seedErrors) error {
	members := d.c.roster.Members()
	clusterExists := slices.ContainsFunc(members, hasJoined)
	refused = slices.DeleteFunc(refused, func(se *seedError) bool { return se.known || !errors.Is(se.err, transport.ErrUnknownCA) })
	if clusterExists || len(refused) < max(len(members), 1) {
		return nil
	}
	return refused
}

func hasJoined(m member.Info) bool { return m.State != member.StateJoining }

// joinRemaining joins the other seeds and known peers that are not yet in the cluster this node has
// just found. Nodes that start simultaneously first form small groups, and this merges them. took is how long
// the join took. It returns the errors of those that it could not inspect.
func (d *search) joinRemaining(ctx context.Context, took time.Duration) (failed seedErrors) {
	c := d.c
	d.found = time.Now()
	d.awaitSlowNames(ctx)
	targets := d.missingSeeds(ctx)
	for _, k := range d.unseenPeers(time.Now()) {
		targets = append(targets, knownTarget(k))
	}
	if len(targets) == 0 {
		return nil
	}
	// A join takes over ten round trips, which is longer than a probe on a slow network.
	ctx, cancel := context.WithTimeout(ctx, c.tune.ProbeTimeout+2*min(took, c.tune.ContactTimeout))
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	results := c.probeAll(ctx, targets, &wg)
	for range targets {
		out := <-results
		c.noteAbsence(targets[out.index], out.err)
		if out.err != nil {
			failed = append(failed, targets[out.index].failed(out.err))
		}
		if out.err != nil || c.isMember(out.peer) {
			continue
		}
		if err := c.joinPeer(ctx, out.peer); err != nil {
			c.log.Debug().Str("peer", out.peer.id.Name).Err(err).Msg("failed to join a reachable peer")
			continue
		}
		d.recordJoin(out.peer)
	}
	return failed
}

// rejoin runs a join round after all other members were lost, and returns the delay until the next
// step.
func (d *search) rejoin(ctx context.Context) time.Duration {
	c := d.c
	err := d.round(ctx)
	if err == nil || errors.Is(err, errAlone) {
		return d.healInterval()
	}
	d.logRefusals(err)
	if taken, ok := errors.AsType[*member.NameTakenError](err); ok && c.younger(taken) {
		c.hooks.Fail(err)
	} else {
		d.logRetry(err)
	}
	d.heal(ctx, maxContacts) // lost members may be reachable although the seeds are not
	if c.roster.Others(c.cfg.Name) > 0 {
		return d.healInterval()
	}
	return d.backoff(err)
}

// round tries the seeds and the unseen known peers. Only if none accepts this node does it try the
// hints, which may belong to another cluster with the same name. It returns nil if this node has
// joined, and errAlone or seedErrors otherwise.
func (d *search) round(ctx context.Context) error {
	c := d.c
	targets, hints, failed := d.targets(ctx)
	p, refused, ok := c.joinAny(ctx, targets)
	if !ok && len(hints) > 0 && !errors.Is(refused, member.ErrNameTaken) {
		var more seedErrors
		p, more, ok = c.joinAny(ctx, hints)
		if len(targets)+len(failed) > 0 { // a hint may be a foreign cluster, so ignore its name conflicts
			more = slices.DeleteFunc(more, func(e *seedError) bool { return errors.Is(e.err, member.ErrNameTaken) })
		}
		refused = append(refused, more...)
	}
	if ok {
		d.recordJoin(p)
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
	if c.hasSeeds() {
		if err := c.checkOwnAddr(ctx); err != nil {
			return seedErrors{{seed: c.cfg.Advertise.String(), err: err}}
		}
	}
	return errAlone
}

// targets returns the targets of a round, which are the seeds in random order and then the unseen
// known peers; the hints; and the seeds that did not resolve.
//
// Until the cluster is found, members that have contacted this node are targets too, because all of
// its seeds may have moved.
func (d *search) targets(ctx context.Context) (targets, hints []target, failed seedErrors) {
	c := d.c
	targets, failed = d.resolve(ctx)
	d.rnd.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	seen := map[netip.AddrPort]bool{c.cfg.Advertise: true}
	for _, t := range targets {
		seen[t.addr] = true
	}
	known := d.unseenPeers(time.Now())
	if d.found.IsZero() {
		for _, m := range c.roster.Members() {
			known = append(slices.Clip(known), member.KnownPeer{Name: m.Name, Addr: m.Addr})
		}
	}
	for _, k := range known {
		if !seen[k.Addr] {
			seen[k.Addr] = true
			targets = append(targets, knownTarget(k))
		}
	}
	for _, addr := range c.candidates.hints() {
		if !seen[addr] {
			hints = append(hints, target{name: addr.String(), addr: addr, known: true, hint: true, unverified: true})
		}
	}
	return targets, hints, failed
}

// unseenPeers returns the known peers that have not appeared in the roster, in their configured
// order. Until the cluster is found it returns all of them, and from a day after that, none.
func (d *search) unseenPeers(now time.Time) []member.KnownPeer {
	if d.found.IsZero() {
		return d.known
	}
	if now.Sub(d.found) > roster.DeadRetention {
		d.known = nil
	}
	d.known = slices.DeleteFunc(d.known, func(k member.KnownPeer) bool {
		_, forgotten := d.c.join.forgotten.Load(k.Name)
		return forgotten || d.c.roster.KnowsName(k.Name)
	})
	return d.known
}

func (d *search) recordJoin(p peer) {
	clear(d.refusals)
	d.c.recordJoin(p)
}

func (c *Controller) recordJoin(p peer) {
	if p.listsPrevious {
		c.join.announcements.Store(reannouncements)
	}
	c.hooks.OnJoined(p.id)
	c.log.Info().Str("peer", p.id.Name).Stringer("addr", p.addr).
		Int("members", c.roster.Others(c.cfg.Name)+1).Msg("joined the cluster")
}

// MemberJoined starts the next join round immediately if another member has appeared while this
// node is still joining.
func (c *Controller) MemberJoined(name string) {
	if name != c.cfg.Name && !c.Joined() {
		pause.Wake(c.join.wake)
	}
}
