package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
)

// joiner connects callers of Join with the goroutine that tries the seeds.
type joiner struct {
	seeds []Seed      // of JoinConfig.Seeds
	known []KnownPeer // the usable ones of JoinConfig.KnownPeers
	wake  chan struct{}

	mu        sync.Mutex
	active    bool // Join was called and has not failed for good
	done      bool // this node has joined or founded its cluster
	last      error
	listening bool      // see Listening
	waitUntil time.Time // until when this node waits for a cluster that exists to let it in
	cutOff    []listing // members that the last failed checkLinks found cut off from this node
	waiters   map[chan error]struct{}
}

// Join returns when a seed or a known peer has taken this node in and the snapshot shows the
// members found. It also returns when this node has founded its cluster. See JoinConfig. Until then
// it keeps trying, and so does the Cluster by itself after ctx ends. If all members are in
// StateJoining, it first listens for a running cluster, for 2.25 probe intervals.
//
// Join fails early for a reason that a retry will not change. That is ErrNameTaken, or an error
// that wraps those of all seeds, if each is ErrClusterMismatch, ErrGossipKeyMismatch,
// ErrParamsMismatch, ErrProtocolMismatch or ErrLoopback. If there are no seeds, the known peers
// count instead. The Cluster then stops trying until Join is called again.
//
// When ctx ends, the error wraps that of ctx and the errors of the last round. After a failed Join,
// the caller must not call Leave, only Stop.
func (c *Cluster) Join(ctx context.Context) error {
	if _, _, err := c.running(); err != nil {
		return err
	}
	if c.hasLeft() {
		return ErrLeft
	}
	result := c.join.wait()
	defer c.join.forget(result)
	select {
	case err := <-result:
		return err
	case <-c.ctx.Done():
		return ErrNotRunning
	case <-ctx.Done():
	}
	if last := c.JoinError(); last != nil {
		return fmt.Errorf("membership: join: %w; last round: %w", ctx.Err(), last)
	}
	return fmt.Errorf("membership: join: %w", ctx.Err())
}

// Joined reports whether this node has found or founded its cluster. It stays true when the other
// members go away. See Events.OnRejoin for the one exception.
func (c *Cluster) Joined() bool {
	c.join.mu.Lock()
	defer c.join.mu.Unlock()
	return c.join.done
}

// Listening reports whether this node listens for its cluster before it begins one. It has no
// address to try then, or has found only nodes that are joining themselves. See JoinConfig.
func (c *Cluster) Listening() bool {
	c.join.mu.Lock()
	defer c.join.mu.Unlock()
	return c.join.listening && !c.join.done
}

// JoinError returns why the latest round of Join has failed. It is nil before the end of the first
// round, and once this node has joined.
func (c *Cluster) JoinError() error {
	c.join.mu.Lock()
	defer c.join.mu.Unlock()
	return c.join.last
}

// Refusals returns the part of JoinError that a retry will not change, such as ErrClusterMismatch,
// or nil. Join goes on in spite of them while other seeds do not answer.
func (c *Cluster) Refusals() error {
	var all seedErrors
	errors.As(c.JoinError(), &all)
	if refused := slices.DeleteFunc(slices.Clone(all), func(se *seedError) bool { return !permanent(se.err) }); len(refused) > 0 {
		return refused
	}
	return nil
}

// wait starts the search and returns the channel that will receive its result.
func (j *joiner) wait() chan error {
	result := make(chan error, 1)
	j.mu.Lock()
	j.active = true
	if j.done {
		result <- nil
	} else {
		if j.waiters == nil {
			j.waiters = map[chan error]struct{}{}
		}
		j.waiters[result] = struct{}{}
	}
	j.mu.Unlock()
	j.poke()
	return result
}

// poke makes the goroutine that tries the seeds run at once. It never blocks.
func (j *joiner) poke() {
	select {
	case j.wake <- struct{}{}:
	default:
	}
}

func (j *joiner) forget(result chan error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.waiters, result)
}

// status reports whether to look for the cluster at all, and whether it has been found.
func (j *joiner) status() (active, done bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.active, j.done
}

// listen records whether this node listens.
func (j *joiner) listen(on bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.listening = on
}

// note records the error of a failed round.
func (j *joiner) note(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.last = err
}

// wasToldToWait records that a process whose cluster exists will let this node in, but not yet. For
// the given time, or until it is told so again, the node does not join others that wait as well.
func (j *joiner) wasToldToWait(most time.Duration) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.waitUntil = time.Now().Add(most)
}

// mustWait reports whether a cluster exists that will soon let this node in.
func (j *joiner) mustWait() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return time.Now().Before(j.waitUntil)
}

// succeed makes all waiting Join calls return nil.
func (j *joiner) succeed() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.done, j.last = true, nil
	j.deliverLocked(nil)
}

// restart makes Join wait again.
func (j *joiner) restart() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.done = false
}

// giveUp makes all waiting Join calls return err, and ends the search. If none is waiting, it
// returns false and the search goes on.
func (j *joiner) giveUp(err error) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.waiters) == 0 {
		return false
	}
	j.active = false
	j.deliverLocked(err)
	return true
}

func (j *joiner) deliverLocked(err error) {
	for w := range j.waiters {
		w <- err // has room for its one result
	}
	clear(j.waiters)
}

// decideFounding decides what a node does after a round failed with err. If it returns a reason,
// the node founds a cluster. If it returns a duration, the node listens for that long. With
// neither, the node keeps looking.
//
// The decision must be safe, since a second cluster owns every key a second time. So a node founds
// a cluster if it was told to. It also founds one if it has no known peers and no seeds but itself,
// and has listened for a while without hearing from a cluster that it may have been in before.
func (d *discovery) decideFounding(err error) (reason string, listen time.Duration) {
	c := d.c
	alone := errors.Is(err, errAlone)
	switch {
	case c.cfg.Planted.FoundAlone && alone:
		return "a planted fault", 0
	case c.cfg.Join.Bootstrap && len(c.join.known) == 0 && allUnanswered(err):
		return "it was told to (bootstrap)", 0
	case !alone:
		return "", 0
	}
	nobody := "it has no seeds and knows no peers"
	if len(c.join.seeds) > 0 {
		nobody = "every seed is this node itself"
	}
	if c.cfg.Join.FreePort {
		return nobody + ", and no member can know its port", 0
	}
	if d.listenUntil.IsZero() {
		d.listenUntil, d.caughtUp = time.Now().Add(c.tune.listen), false
		c.log.Info().Int64("listen_ms", c.tune.listen.Milliseconds()).
			Msg("nobody to ask: listening for members of its cluster before it founds one")
	}
	if left := time.Until(d.listenUntil); left > 0 {
		return "", left
	}
	if !d.caughtUp { // one more round tries the signs that have been waiting
		d.caughtUp = true
		c.catchUp()
		return "", time.Millisecond
	}
	return fmt.Sprintf("%s, and no member gave a sign within %v", nobody, c.tune.listen), 0
}

// unanswered reports whether err means that no process could be reached, rather than that one
// refused.
func unanswered(err error) bool {
	var op *net.OpError
	var name *net.DNSError
	return errors.As(err, &op) && op.Op == "dial" || errors.As(err, &name) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrLedBack)
}

// allUnanswered reports whether a round that failed with err has reached no process but this one.
func allUnanswered(err error) bool {
	var seeds seedErrors
	if !errors.As(err, &seeds) {
		return errors.Is(err, errAlone)
	}
	for _, se := range seeds {
		if !unanswered(se.err) {
			return false
		}
	}
	return true
}

// foundCluster makes this node the first of its cluster. It warns if nothing could lead this node
// to a cluster at other addresses. A name among its seeds could: it is resolved again and again.
func (d *discovery) foundCluster(reason string) {
	d.founder = true
	isName := func(s Seed) bool { _, err := netip.ParseAddr(s.Host); return err != nil }
	if join := &d.c.cfg.Join; join.Bootstrap || join.FreePort || slices.ContainsFunc(d.c.join.seeds, isName) {
		d.c.log.Info().Str("reason", reason).Msg("it founds the cluster")
		return
	}
	d.c.log.Warn().Str("reason", reason).
		Msg("it founds the cluster; if it belongs to one that runs, at other addresses, start it with seeds there (--join)")
}

// loneFounder reports whether this node founded a cluster that, as far as it knows, nobody else has
// ever joined. Its real cluster may exist elsewhere, and it just did not find it.
func (d *discovery) loneFounder() bool { return d.founder && !d.c.roster.hadOthers(d.c.cfg.Name) }

// reconsider makes a lone founder look for its cluster again if a process of that cluster is at one
// of the addresses in candidates. The node then owns nothing until it has joined, or has found
// nobody there after all.
//
// A process that is itself still joining is not a cluster. Otherwise a founder would lose all it
// has to the first node that joins it.
func (d *discovery) reconsider(ctx context.Context) {
	c := d.c
	for _, addr := range c.candidates.hints() {
		p, err := c.inspect(ctx, target{}, addr)
		if err != nil {
			if !errors.Is(err, ErrNameTaken) && !errors.Is(err, ErrNameListed) {
				c.candidates.dropHint(addr)
				continue
			}
		} else if d.isMember(p) || !p.clusterExists { // it is most likely about to join this node
			c.candidates.dropHint(addr)
			continue
		} else if p.listsSelf { // a probe's answer told it of this process: the clusters merge
			if c.joinPeer(ctx, p) == nil {
				c.log.Warn().Stringer("addr", addr).Str("peer", p.id.Name).
					Msg("a member of its cluster was found, which counts this node in already: this node, which has founded one, joins it")
			}
			return
		}
		c.log.Warn().Stringer("addr", addr).Str("peer", p.id.Name).
			Msg("a member of its cluster was found: this node, which has founded one, goes back to joining")
		d.founder, d.found, d.listenUntil = false, time.Time{}, time.Time{}
		c.join.restart()
		if c.cfg.Events.OnRejoin != nil {
			c.cfg.Events.OnRejoin()
		}
		return
	}
}

// joinPeer joins a peer, and makes sure that each side lists the other as live. That takes a second
// push/pull when one side believed the other dead: it learns of that in the first one and can
// refute it only in the next. Before that, checkReach checks that each side can reach the other at
// its advertised address. Errors: those of checkReach, ErrNotAccepted, or that of the push/pull.
func (c *Cluster) joinPeer(ctx context.Context, p peer) error {
	_, list, err := c.running()
	if err != nil {
		return err
	}
	if err := c.checkReach(ctx, p); err != nil {
		return err
	}
	// With the name in front of a literal address, memberlist resolves nothing.
	at := p.id.Name + "/" + p.addr.String()
	for i := range maxPushPullTries {
		if _, err := list.Join([]string{at}); err != nil {
			return fmt.Errorf("state exchange with %q: %w", p.id.Name, err)
		}
		states, err := c.remoteStates(ctx, p.addr)
		if err != nil {
			return fmt.Errorf("state of %q: %w", p.id.Name, err)
		}
		if _, ok := c.roster.get(p.id.Name); ok && c.listsSelf(states) {
			return nil
		}
		// The peer merges what it was sent only after it has answered, and a refutation may have to
		// travel. So wait a little, then longer.
		if !pause.For(ctx, c.tune.gossipInterval/8<<i) {
			return ctx.Err()
		}
	}
	return fmt.Errorf("%w: %q at %v", ErrNotAccepted, p.id.Name, p.addr)
}

// listsSelf reports whether states list this very process as live.
func (c *Cluster) listsSelf(states []nodeState) bool {
	for i := range states {
		s := &states[i]
		if s.Name != c.cfg.Name || s.Addr != c.cfg.Advertise || !s.live() {
			continue
		}
		meta, err := decodeMeta(s.Meta)
		return err == nil && meta.Boot == c.cfg.Meta.Boot
	}
	return false
}
