package gossip

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/discovery"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// How many members get a push/pull when this node joins, changes or leaves: few if UDP works,
// because gossip does the rest, and many if it is blocked.
const (
	smallFanout = 3
	largeFanout = 16

	maxPushPulls      = 32 // in progress at once in pushPullRandom
	maxPendingUpdates = 16 // queued returned members, and queued lost members
)

// updateKind is a bit set of the events that updateLoop handles.
type updateKind uint8

const (
	metaChanged     updateKind = 1 << iota // this node's metadata has changed
	clusterJoined                          // this node has joined through a peer
	udpBlockedFound                        // a member has become reachable only by TCP
	memberDeparted                         // a member has died or left
	tombstonesAdded                        // another node has reported members that left
	memberReturned                         // a departed process has returned
	memberLost                             // a member has departed without draining
	refuted                                // this node has refuted a suspicion, or may have; a member that misses that would drop it
)

// updateQueue holds the events that may need a push/pull, memberlist's full state exchange over
// TCP. Gossip normally spreads changes by UDP, and memberlist itself runs only one push/pull per
// PushPullInterval. Extra ones keep the cluster current where UDP is blocked.
type updateQueue struct {
	tcpOnly tcpOnly
	active  atomic.Int32 // push/pulls in progress
	wake    chan struct{}

	mu      sync.Mutex
	pending pendingUpdates
}

// pendingUpdates is the work that waits for updateLoop.
type pendingUpdates struct {
	kinds    updateKind
	contact  member.Identity // the member that this node last joined through
	returned []string        // departed processes that returned, at most maxPendingUpdates
	lost     []member.Info   // that departed without draining; at most maxPendingUpdates
}

// add queues updates and wakes updateLoop. It never blocks.
func (q *updateQueue) add(kinds updateKind) {
	q.mu.Lock()
	q.pending.kinds |= kinds
	q.mu.Unlock()
	pause.Wake(q.wake)
}

func (q *updateQueue) addJoin(contact member.Identity) {
	q.mu.Lock()
	q.pending.contact = contact
	q.mu.Unlock()
	q.add(clusterJoined)
}

func (q *updateQueue) addReturned(name string) {
	q.mu.Lock()
	if len(q.pending.returned) < maxPendingUpdates {
		q.pending.returned = append(q.pending.returned, name)
	}
	q.mu.Unlock()
	q.add(memberReturned)
}

// addLost queues m for offerRefutation. It returns false if the queue is full.
func (q *updateQueue) addLost(m member.Info) bool {
	q.mu.Lock()
	full := len(q.pending.lost) >= maxPendingUpdates
	if !full {
		q.pending.lost = append(q.pending.lost, m)
	}
	q.mu.Unlock()
	if !full {
		q.add(memberLost)
	}
	return !full
}

// take returns the queued updates and clears them, except for contact.
func (q *updateQueue) take() pendingUpdates {
	q.mu.Lock()
	defer q.mu.Unlock()
	p := q.pending
	q.pending = pendingUpdates{contact: p.contact}
	return p
}

// updateLoop handles the queued updates. While some members are reachable only by TCP, it also runs
// a periodic push/pull with one of them.
func (c *Cluster) updateLoop() {
	rnd := c.random(forUpdates)
	var report tcpOnlyReport
	var sweeps sweepState
	var recheck, resolve <-chan time.Time // nil: not due
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.updates.wake:
			p := c.updates.take()
			if p.kinds&(metaChanged|refuted) != 0 {
				c.sendMeta()
			}
			c.pushUpdates(p.kinds, p.contact, rnd)
			c.pushPullReturned(p.returned, rnd)
			c.offerRefutation(p.lost)
			sweeps.lost += len(p.lost)
			if p.kinds&udpBlockedFound != 0 && recheck == nil {
				recheck = time.After(c.pushPullInterval())
			}
			if p.kinds&memberDeparted != 0 && resolve == nil {
				resolve = time.After(c.tune.ProbeInterval) // departures come in bursts
			}
			if p.kinds&tombstonesAdded != 0 {
				c.enforceTombstones()
			}
		case <-recheck:
			recheck = nil
			if c.recheckTCPOnly(&report, rnd) {
				recheck = time.After(c.pushPullInterval())
			}
		case <-resolve:
			resolve = nil
			c.resolveDepartures(c.ctx)
			c.sweepAfterLoss(&sweeps, rnd)
		}
	}
}

// pushPullInterval returns the time between push/pulls while UDP is blocked. Like memberlist's own
// interval, it grows with the logarithm of the member count, because larger clusters exchange more
// state.
func (c *Cluster) pushPullInterval() time.Duration {
	d := 2 * c.tune.ProbeInterval
	for n := c.roster.Others(c.cfg.Name); n > 32; n /= 2 {
		d += 2 * c.tune.ProbeInterval
	}
	return d
}

// Neighbors returns the members that UpdateMeta notifies directly, without waiting for gossip. In a
// cluster of up to 64 these are all other live members. In a larger one it is the member that this
// node last joined through, if that is still live.
func (c *Cluster) Neighbors() []member.Info {
	c.updates.mu.Lock()
	contact := c.updates.pending.contact.Name
	c.updates.mu.Unlock()
	members := c.roster.Members()
	large := len(members) > discovery.LargeCluster
	return slices.DeleteFunc(members, func(m member.Info) bool { return m.Name == c.cfg.Name || large && m.Name != contact })
}

// sendMeta sends this node's metadata directly to its Neighbors. Keys that move are unavailable
// while the members' tables disagree, and gossip would take at least one interval. Gossip and
// the resender cover lost packets.
func (c *Cluster) sendMeta() {
	neighbors := c.Neighbors()
	states, _ := c.list.LocalState(c.ctx) // none if the node has stopped
	own := slices.IndexFunc(states, func(s swim.Node) bool { return s.Name == c.cfg.Name && s.Live() })
	if own < 0 {
		return
	}
	c.own.alive.Store(new(states[own]))
	addrs := make([]netip.AddrPort, len(neighbors))
	for i, m := range neighbors {
		addrs[i] = m.Addr
	}
	c.list.SendAlive(states[own], addrs...)
	pause.Wake(c.hasNewAlive)
}

// pushUpdates spreads a join by push/pull, and a metadata change only if UDP is blocked. After a
// join it pings contact, the member joined through, and widens the fanout if that does not answer.
func (c *Cluster) pushUpdates(kinds updateKind, contact member.Identity, rnd *rand.Rand) {
	if kinds&clusterJoined != 0 {
		answers := make(chan bool, 1)
		c.tasks.Go(func() { answers <- c.pingMember(contact.Name, contact.Boot) })
		c.pushPullRandom(c.pushPullFanout(), rnd)
		select {
		case ok := <-answers:
			if ok {
				return
			}
		case <-c.ctx.Done():
			return
		}
	}
	if kinds&(clusterJoined|metaChanged) != 0 && c.udpBlocked() {
		c.pushPullRandom(largeFanout, rnd)
	}
}

// pushPullFanout returns how many members get a push/pull for a join or a leave if UDP works. In a
// large cluster it is 1, because each push/pull carries the whole member list.
func (c *Cluster) pushPullFanout() int {
	if c.roster.Others(c.cfg.Name) >= discovery.LargeCluster {
		return 1
	}
	return smallFanout
}

// pushPullRandom starts concurrent push/pulls with up to limit random live members, fewer if
// maxPushPulls are in progress. The channel is closed when all have completed or timed out.
func (c *Cluster) pushPullRandom(limit int, rnd *rand.Rand) <-chan struct{} {
	var running sync.WaitGroup
	for _, m := range c.roster.Sample(rnd, limit, c.cfg.Name) {
		if c.updates.active.Load() >= maxPushPulls {
			break
		}
		c.updates.active.Add(1)
		running.Go(func() {
			defer c.updates.active.Add(-1)
			c.pushPullNode(m)
		})
	}
	done := make(chan struct{})
	c.tasks.Go(func() {
		running.Wait()
		close(done)
	})
	return done
}

// pushPullNode runs a push/pull with a member and reports whether it succeeded. A failure needs no
// handling, because probes detect an unreachable member.
func (c *Cluster) pushPullNode(m member.Info) bool {
	if !c.running() {
		return false
	}
	if err := c.list.PushPull(m.Name, m.Addr); err != nil {
		c.log.Debug().Str("peer", m.Name).Err(err).Msg("a state exchange failed")
		return false
	}
	return true
}

// pushPullReturned sends the tombstones to returned processes by push/pull. Gossip no longer
// mentions the members that left meanwhile, so a returned process would list them until its own
// probes fail. Each node does this with a probability that selects about four nodes in the cluster.
func (c *Cluster) pushPullReturned(names []string, rnd *rand.Rand) {
	for _, name := range names {
		m, ok := c.roster.Get(name)
		if ok && rnd.IntN(max(c.roster.Others(c.cfg.Name), 1)) <= smallFanout {
			c.tasks.Go(func() { c.pushPullNode(m) })
		}
	}
}

// pushLeave spreads this node's leave by push/pull and waits for the exchanges, but not past due or
// two probe timeouts, in case one of the chosen members is dead.
func (c *Cluster) pushLeave(due time.Time) {
	rnd := c.random(forLeaving)
	limit := c.pushPullFanout()
	if c.udpBlocked() {
		limit = largeFanout
	}
	timeout := time.After(min(time.Until(due), 2*c.tune.ProbeTimeout))
	select {
	case <-c.pushPullRandom(limit, rnd):
	case <-timeout:
	case <-c.ctx.Done():
	}
}
