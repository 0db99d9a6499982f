package membership

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// With how many members a node makes a push/pull when it joins, changes or leaves. They are few
// where packets get through, as gossip does the rest, and many where they do not.
const (
	smallFanout  = 3
	largeFanout  = 16
	largeCluster = 64 // from this many members on, the small fanout is 1, as a push/pull grows with them

	maxPushPulls      = 32 // in progress at once
	maxPendingUpdates = 16 // members of one kind that wait for a push/pull
)

// updateKind is a set of reasons for push/pulls.
type updateKind uint8

const (
	metaChanged     updateKind = 1 << iota // this node's metadata has changed
	clusterJoined                          // this node has joined by a member
	packetsBlocked                         // packets to a member do not get through
	memberEnded                            // a member has died or left
	tombstonesAdded                        // another node has reported members that left
	memberReturned                         // a process that was gone is back
	memberLost                             // a member has ended unannounced
)

// updateQueue holds what this node has to tell others by push/pull, which is memberlist's full
// state exchange. Gossip tells most of it by packets. Apart from these, gossip makes only one
// push/pull with a random member every half minute. A network that drops UDP usually lets TCP pass.
type updateQueue struct {
	packetLoss packetLoss
	active     atomic.Int32 // push/pulls in progress
	wake       chan struct{}

	mu      sync.Mutex
	pending pendingUpdates
}

// pendingUpdates is the work that waits for updateLoop.
type pendingUpdates struct {
	kinds    updateKind
	peer     peer         // the member by which this node joined last
	returned []string     // processes that came back, at most maxPendingUpdates
	lost     []lostMember // members that ended unannounced, at most maxPendingUpdates
}

// lostMember is a member that ended unannounced, as far as this node knows. If that is doubted,
// because this node was frozen or cut off, the others are told of a suspicion instead. The member
// may have refuted an older one without this node hearing of it. The others would believe a death
// until the member refuted that as well.
type lostMember struct {
	Member
	doubted bool
}

func newUpdateQueue() *updateQueue { return &updateQueue{wake: make(chan struct{}, 1)} }

// add queues updates and wakes updateLoop. It never blocks.
func (q *updateQueue) add(kinds updateKind) {
	q.mu.Lock()
	q.pending.kinds |= kinds
	q.mu.Unlock()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// addJoin queues that this node has joined by p.
func (q *updateQueue) addJoin(p peer) {
	q.mu.Lock()
	q.pending.peer = p
	q.mu.Unlock()
	q.add(clusterJoined)
}

// addReturned queues that a process that was gone is back.
func (q *updateQueue) addReturned(name string) {
	q.mu.Lock()
	if len(q.pending.returned) < maxPendingUpdates {
		q.pending.returned = append(q.pending.returned, name)
	}
	q.mu.Unlock()
	q.add(memberReturned)
}

// take returns what has been queued since the last call.
func (q *updateQueue) take() pendingUpdates {
	q.mu.Lock()
	defer q.mu.Unlock()
	p := q.pending
	q.pending = pendingUpdates{peer: p.peer}
	return p
}

// updateLoop makes the push/pulls for the queued updates. While packets to some members do not get
// through, it also makes push/pulls with these members, one after the other. Otherwise it sleeps.
func (c *Cluster) updateLoop() {
	rnd := c.random(forUpdates)
	var report lossReport
	var sweeps sweeps
	var recheck, resolve <-chan time.Time // nil: not due
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.updates.wake:
			p := c.updates.take()
			if p.kinds&metaChanged != 0 {
				c.sendMeta()
			}
			c.pushUpdates(p.kinds, p.peer, rnd)
			c.pushPullReturned(p.returned, rnd)
			c.offerRefutation(p.lost)
			sweeps.lost += len(p.lost)
			if p.kinds&packetsBlocked != 0 && recheck == nil {
				recheck = time.After(c.pushPullInterval())
			}
			if p.kinds&memberEnded != 0 && resolve == nil {
				resolve = time.After(c.tune.probeInterval) // ends come in bursts
			}
			if p.kinds&tombstonesAdded != 0 {
				c.enforceTombstones()
			}
		case <-recheck:
			recheck = nil
			if c.recheckPacketLoss(&report, rnd) {
				recheck = time.After(c.pushPullInterval())
			}
		case <-resolve:
			resolve = nil
			c.resolvePastEnds(c.ctx)
			c.sweepAfterLoss(&sweeps, rnd)
		}
	}
}

// pushPullInterval is the time between two push/pulls while packets do not get through. It grows
// with the logarithm of the number of members, like memberlist's own interval, since the size of a
// push/pull grows too.
func (c *Cluster) pushPullInterval() time.Duration {
	d := 2 * c.tune.probeInterval
	for n := c.roster.others(c.cfg.Name); n > 32; n /= 2 {
		d += 2 * c.tune.probeInterval
	}
	return d
}

// Neighbors returns the members that UpdateMeta notifies directly, without waiting for gossip. In a
// cluster of up to 64 these are all other live members. In a larger one it is the member that this
// node joined through, if that is still live.
func (c *Cluster) Neighbors() []Member {
	c.updates.mu.Lock()
	contact := c.updates.pending.peer.id.Name
	c.updates.mu.Unlock()
	members := c.roster.members()
	large := len(members) > largeCluster
	return slices.DeleteFunc(members, func(m Member) bool { return m.Name == c.cfg.Name || large && m.Name != contact })
}

// sendMeta sends this node's metadata to its Neighbors. Keys that move are served by nobody while
// some tables have changed and others have not. Gossip would take one or more of its intervals. It
// still makes up for packets that are lost.
func (c *Cluster) sendMeta() {
	neighbors := c.Neighbors()
	if len(neighbors) == 0 {
		return
	}
	states, _ := c.localStates(c.ctx) // none if the node has stopped
	own := slices.IndexFunc(states, func(s nodeState) bool { return s.Name == c.cfg.Name && s.live() })
	if own < 0 {
		return
	}
	packet, err := c.sealPacket(aliveMessageOf(states[own]))
	if err != nil {
		return
	}
	for _, m := range neighbors {
		_, _ = c.gossip.Load().WriteTo(packet, m.Addr.String())
	}
}

// pushUpdates tells others that this node has joined or has new metadata. After a join, it first
// tests whether packets reach the member that let this node in, since nothing is known about that
// yet.
func (c *Cluster) pushUpdates(kinds updateKind, p peer, rnd *rand.Rand) {
	if kinds&clusterJoined != 0 {
		answers := make(chan bool, 1)
		c.tasks.Go(func() { answers <- c.pingMember(p.id.Name, p.id.Boot) })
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
	if kinds&(clusterJoined|metaChanged) != 0 && c.updates.packetLoss.any(c.roster) {
		c.pushPullRandom(largeFanout, rnd)
	}
}

// pushPullFanout returns how many others learn of a join or a leave by push/pull where packets get
// through.
func (c *Cluster) pushPullFanout() int {
	if c.roster.others(c.cfg.Name) >= largeCluster {
		return 1
	}
	return smallFanout
}

// pushPullRandom starts push/pulls with up to most random live members, all at once. It returns a
// channel that is closed when the last one has ended, after streamTimeout at the latest.
func (c *Cluster) pushPullRandom(most int, rnd *rand.Rand) <-chan struct{} {
	var running sync.WaitGroup
	for _, m := range c.randomMembers(rnd, most) {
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

// pushPullNode makes a push/pull with a member and reports whether it succeeded. A failure needs no
// action, as probes find out the reason.
func (c *Cluster) pushPullNode(m Member) bool {
	_, list, err := c.running()
	if err != nil || c.cfg.Planted.PacketsOnly {
		return false
	}
	// With the name in front of a literal address, memberlist resolves nothing.
	if _, err := list.Join([]string{m.Name + "/" + m.Addr.String()}); err != nil {
		c.log.Debug().Str("peer", m.Name).Err(err).Msg("a state exchange failed")
		return false
	}
	return true
}

// pushPullReturned makes push/pulls with processes that came back, so that they learn who has left
// meanwhile. Gossip has forgotten that, and such a process would list those members until its own
// probes fail. Every member could do this, so a random few of them do.
func (c *Cluster) pushPullReturned(names []string, rnd *rand.Rand) {
	for _, name := range names {
		m, ok := c.roster.get(name)
		if ok && rnd.IntN(c.roster.others(c.cfg.Name)) <= smallFanout {
			c.tasks.Go(func() { c.pushPullNode(m) })
		}
	}
}

// pushLeave tells others by push/pull that this node has left. It waits for them until due, but at
// most for two probe timeouts, in case a dead member among them does not answer.
func (c *Cluster) pushLeave(due time.Time) {
	rnd := c.random(forLeaving)
	most := c.pushPullFanout()
	if c.updates.packetLoss.any(c.roster) {
		most = largeFanout
	}
	timeout := time.NewTimer(min(time.Until(due), 2*c.tune.probeTimeout))
	defer timeout.Stop()
	select {
	case <-c.pushPullRandom(most, rnd):
	case <-timeout.C:
	case <-c.ctx.Done():
	}
}
