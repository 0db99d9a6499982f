package promises

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/sim/scenario"
)

// link is what sampleLinks has seen of the way between two nodes. A zero time means never.
type link struct {
	broken   outage    // of direct calls, or a pause
	brokenAt time.Time // when such an outage had last been long enough for a member to be declared dead
	noPath   outage    // without even a relay
	tcpAt    time.Time // when any TCP last passed
	noUDPAt  time.Time // when a ping last could get lost
	pausedAt time.Time // when one of the two was last paused
}

// sampleLinks records the links that are down, and suspends promises if two nodes have no path.
func (c *conditions) sampleLinks() {
	cluster := c.cfg.Cluster
	for i := range cluster.Len() {
		broken, relayed := 0, 0
		for j := range cluster.Len() {
			isBroken, isRelayed := c.sampleLink(i, j)
			if isBroken {
				broken++
			}
			if isRelayed {
				relayed++
			}
		}
		c.mu.Lock()
		if 2*broken >= cluster.Len() {
			c.wasCutOff[i] = true
		}
		if 2*relayed >= cluster.Len() {
			c.bridgedAt = time.Now()
		}
		c.mu.Unlock()
	}
}

func (c *conditions) sampleLink(i, j int) (isBroken, isRelayed bool) {
	cluster := c.cfg.Cluster
	there, back := c.cfg.Control.Link(i, j), c.cfg.Control.Link(j, i)
	isPaused := cluster.Member(i).Paused() || cluster.Member(j).Paused()
	isDown := cluster.Node(i) == nil || cluster.Node(j) == nil
	isBroken = isPaused || isDown || !c.isLinked(i, j)
	hasNoPath := i != j && cluster.Node(i) != nil && c.isRunning(j) && !c.hasPath(i, j)
	isRelayed = isBroken && !isPaused && !isDown && !hasNoPath && c.isRunning(j)
	now := time.Now()
	safe := c.safeOutage
	lacksUDP := there.NoPackets || back.NoPackets
	if lacksUDP { // A suspicion is resent by UDP.
		safe = -1
	}
	cannotPing := false // Then some member suspects j, which cannot refute that.
	for k := range cluster.Len() {
		cannotPing = cannotPing || lacksUDP && (!c.canDial(k, j) || cluster.Member(k).Paused())
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.bridgedAt) <= c.safeOutage { // Suspicions are always under way, and may have begun before the outage.
		safe = min(safe, c.safeOutage/2)
	}
	l := c.linkLocked(i, j)
	if l.broken.sample(isBroken) > safe && isBroken || cannotPing {
		l.brokenAt = now
	}
	if hasNoPath {
		c.stalledUntil = now.Add(c.convergence)
	}
	if l.noPath.sample(hasNoPath) > safe && hasNoPath {
		c.unsettledUntil = now.Add(c.convergence)
	}
	if isRejected := there.RefuseDials && (there.ResetStreams || c.isBehindDeadSidecar(i, j)); !isRejected {
		l.tcpAt = now
	}
	if isPaused {
		l.pausedAt = now
	}
	if isDown || there.Cut || back.Cut || there.NoPackets || back.NoPackets || there.Loss+back.Loss > 0 {
		l.noUDPAt = now
	}
	return isBroken, isRelayed
}

// minRespite is how long a link must work to end an outage. In less time, a suspicion may not have been resent and refuted.
const minRespite = 500 * time.Millisecond

// outage is the latest time in which a link was down, including respites shorter than minRespite.
type outage struct {
	first, last time.Time // the samples that found the link down
	isDown      bool      // at the latest sample
}

// sample records the link's present state. It returns for how long the outage has lasted, or 0 if the link works.
func (o *outage) sample(isDown bool) time.Duration {
	o.isDown = isDown
	if !isDown {
		return 0
	}
	if time.Since(o.last) > minRespite {
		o.first = time.Now()
	}
	o.last = time.Now()
	return o.last.Sub(o.first)
}

func (c *conditions) linkLocked(i, j int) *link {
	if c.links[[2]int{i, j}] == nil {
		c.links[[2]int{i, j}] = new(link)
	}
	return c.links[[2]int{i, j}]
}

func (c *conditions) isBehindDeadSidecar(i, j int) bool {
	at := time.Since(c.start)
	return slices.ContainsFunc(c.cfg.Plan.Events, func(ev scenario.Event) bool {
		return ev.Do == scenario.Sidecar && ev.At <= at && at < ev.Until && slices.Contains(ev.Nodes, i) != slices.Contains(ev.Nodes, j)
	})
}

// isLinked reports whether at least one of two running nodes can open a connection to the other.
func (c *conditions) isLinked(i, j int) bool {
	return c.cfg.Control.Reaches(i, j) && c.cfg.Control.Reaches(j, i) && (c.canDial(i, j) || c.canDial(j, i))
}

func (c *conditions) canDial(from, to int) bool {
	l := c.cfg.Control.Link(from, to)
	return !l.NoDials && !l.RefuseDials && !l.CloseDials
}

// hasPath reports whether two nodes reach each other, directly or through one running member.
func (c *conditions) hasPath(i, j int) bool {
	for relay := range c.cfg.Cluster.Len() {
		if c.isLinked(i, j) || !c.cfg.Scenario.IsClient(relay) && c.isRunning(relay) && c.isLinked(i, relay) && c.isLinked(relay, j) {
			return true
		}
	}
	return false
}

// isCutOff reports whether node i has no path to some running node.
func (c *conditions) isCutOff(i int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for j := range c.cfg.Cluster.Len() {
		if c.linkLocked(i, j).noPath.isDown {
			return true
		}
	}
	return false
}

// reachedThroughout reports whether two nodes could talk directly for as long as a suspicion can last, apart from short outages.
func (c *conditions) reachedThroughout(i, j int) bool {
	from := time.Now().Add(-c.recovery)
	lossy := c.lossySince(from)
	if !c.upSince(i, from) || !c.upSince(j, from) || c.harmSince(from, breaksAll) || lossy[i] || lossy[j] {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.linkLocked(i, j).brokenAt.Before(from)
}

// hasWorkingLinks reports whether node i has been up since from, and no fault has kept members from connecting. They may lose some packets.
func (c *conditions) hasWorkingLinks(i int, from time.Time) bool {
	const heavyLoss = 0.2
	blocksLinks := func(ev *scenario.Event) bool { return !isLoss(ev) && ev.Do != "crash" && ev.Do != "stop" }
	return c.upSince(i, from) && len(c.eventsSince(from, blocksLinks)) == 0 && len(c.cfg.Plan.Links) == 0 && len(c.lossySinceAbove(from, heavyLoss)) == 0
}

// exchangesPackets reports whether no packet between two nodes could get lost since losslessFrom, and neither was paused since awakeFrom.
func (c *conditions) exchangesPackets(i, j int, losslessFrom, awakeFrom time.Time) bool {
	cluster := c.cfg.Cluster
	isSampled := time.Since(c.start) < c.cfg.Scenario.Duration.D()
	if !isSampled || cluster.Member(i).Paused() || cluster.Member(j).Paused() || c.harmSince(losslessFrom, breaksAll) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.linkLocked(i, j)
	return l.noUDPAt.Before(losslessFrom.Add(-sampleInterval)) && l.pausedAt.Before(awakeFrom.Add(-sampleInterval))
}

// reachesOnlyByUDP reports whether, for the last seconds, node i's TCP to all other nodes was rejected and its UDP passed, and
// owner has had time to answer a ping.
func (c *conditions) reachesOnlyByUDP(i, owner int) bool {
	from := time.Now().Add(-2 * time.Second) // A confirmation lasts for one.
	if !c.upSince(owner, from) || !c.exchangesPackets(i, owner, from, time.Now().Add(-3*maxLatency)) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for j := range c.cfg.Cluster.Len() {
		if j != i && c.linkLocked(i, j).tcpAt.After(from) {
			return false
		}
	}
	return true
}
