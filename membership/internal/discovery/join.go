package discovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// joiner is the state shared between callers of Join and discoveryLoop.
type joiner struct {
	seeds     []member.Seed      // of JoinConfig.Seeds
	known     []member.KnownPeer // the usable ones of JoinConfig.KnownPeers
	wake      chan struct{}      // wakes discoveryLoop
	forgotten sync.Map           // set of the names in known that are no longer dialed
	// announcements is how many more times discoveryLoop gossips this node's metadata; see reannouncements.
	announcements atomic.Int32

	mu            sync.Mutex
	active        bool // Join was called and has not failed permanently
	done          bool // this node has joined or bootstrapped a cluster
	last          error
	listening     bool           // see Listening
	deferredUntil time.Time      // see deferJoin
	unreachable   []listedMember // members that the last failed checkLinks could not connect with
	waiters       map[chan error]struct{}
}

// Forget stops dialing the known peer with the given name, if there is one.
func (c *Controller) Forget(name string) {
	for _, k := range c.join.known {
		if k.Name == name {
			c.join.forgotten.Store(name, nil)
		}
	}
}

// Join starts the search for the cluster and waits for its result. See gossip.Cluster.Join.
func (c *Controller) Join(ctx context.Context) error {
	result := c.join.wait()
	defer c.join.forget(result)
	select {
	case err := <-result:
		return err
	case <-c.ctx.Done():
		return swim.ErrStopped
	case <-ctx.Done():
	}
	if last := c.JoinError(); last != nil {
		return fmt.Errorf("membership: join: %w; last round: %w", ctx.Err(), c.explain(last))
	}
	if len(c.join.seeds) > 0 {
		return fmt.Errorf("membership: join: %w; no answer yet from the seeds %v", ctx.Err(), c.join.seeds)
	}
	return fmt.Errorf("membership: join: %w", ctx.Err())
}

// explain adds the likely cause to the error of a round in which a seed's name has led to no process.
func (c *Controller) explain(err error) error {
	if c.Joined() || !allUnanswered(err) || !slices.ContainsFunc(c.join.seeds, member.Seed.IsName) {
		return err
	}
	return fmt.Errorf("%w; a seed's name must also list the nodes that are not ready yet: on Kubernetes, use a headless service with publishNotReadyAddresses: true", err)
}

// Joined reports whether this node has joined or bootstrapped a cluster.
func (c *Controller) Joined() bool {
	c.join.mu.Lock()
	defer c.join.mu.Unlock()
	return c.join.done
}

// Listening reports whether this node is waiting for gossip from an existing cluster before it
// bootstraps one.
func (c *Controller) Listening() bool {
	c.join.mu.Lock()
	defer c.join.mu.Unlock()
	return c.join.listening && !c.join.done
}

// JoinError returns why the latest round failed. It is nil before the first round completes and
// after this node has joined.
func (c *Controller) JoinError() error {
	c.join.mu.Lock()
	defer c.join.mu.Unlock()
	return c.join.last
}

// PermanentJoinError returns the part of JoinError that retrying will not fix, or nil.
func (c *Controller) PermanentJoinError() error {
	all, _ := errors.AsType[seedErrors](c.JoinError())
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
		j.waiters[result] = struct{}{}
	}
	j.mu.Unlock()
	pause.Wake(j.wake)
	return result
}

func (j *joiner) forget(result chan error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.waiters, result)
}

func (j *joiner) status() (active, done bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.active, j.done
}

func (j *joiner) setListening(on bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.listening = on
}

func (j *joiner) setError(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.last = err
}

// deferJoin records that a cluster exists but cannot admit this node yet. For the duration d, the
// node does not join peers that are themselves still joining.
func (j *joiner) deferJoin(d time.Duration) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.deferredUntil = time.Now().Add(d)
}

func (j *joiner) deferred() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return time.Now().Before(j.deferredUntil)
}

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

// abort stops the search and makes all waiting Join calls return err. If there are none, it returns
// false and the search continues.
func (j *joiner) abort(err error) bool {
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
		w <- err // buffered; never blocks
	}
	clear(j.waiters)
}

// joinPeer checks reachability and then runs push/pulls with p until each side lists the other as
// live. If one side considered the other dead, that takes two: the other learns of its death in the
// first and refutes it in the second. Errors: those of checkReach and of the push/pull, and
// errNotAccepted.
func (c *Controller) joinPeer(ctx context.Context, p peer) error {
	if err := c.checkReach(ctx, p); err != nil {
		return err
	}
	for i := range MaxPushPullTries {
		if err := c.list.PushPull(p.id.Name, p.addr); err != nil {
			return fmt.Errorf("state exchange with %q: %w", p.id.Name, err)
		}
		states, err := c.list.RemoteState(ctx, p.addr)
		if err != nil {
			return fmt.Errorf("state of %q: %w", p.id.Name, err)
		}
		if _, ok := c.roster.Get(p.id.Name); ok && c.listsSelf(states) {
			return nil
		}
		// The peer merges the state only after it has replied, and a refutation may still be in
		// flight, so back off before retrying.
		if !pause.Sleep(ctx, c.tune.SettleDelay(i)) {
			return ctx.Err()
		}
	}
	return fmt.Errorf("%w: %q at %v", errNotAccepted, p.id.Name, p.addr)
}

// listsSelf reports whether states contain this process, with its address and boot id, as live.
func (c *Controller) listsSelf(states []swim.Node) bool {
	for _, s := range states {
		if s.Name != c.cfg.Name || s.Addr != c.cfg.Advertise || !s.Live() {
			continue
		}
		meta, err := member.DecodeMeta(s.Meta)
		return err == nil && meta.Boot == c.cfg.Meta.Boot
	}
	return false
}
