package promises

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/sim/scenario"
)

const (
	sampleInterval = 50 * time.Millisecond
	// maxStall is the longest pause after which no profile declares a node dead.
	maxStall = 600 * time.Millisecond
	// startupTime is how long a new process may take to serve, beyond the detection of its predecessor.
	startupTime = 5 * time.Second
	// maxLatency is the longest one-way delay of all links under which the promises apply.
	maxLatency = 15 * time.Millisecond
	forever    = 1000 * time.Hour
)

// harm is what a disturbance may do. Each value includes the previous ones.
type harm uint8

const (
	delaysMoves harm = iota // a connection must be replaced, or relayed
	delaysCalls
	losesState
	losesPackets
)

// disturbance is a period in which some promises do not hold. It includes the time to recover.
type disturbance struct {
	from, until time.Time
	harm        harm
}

// conditions knows which promises apply when. It uses only the faults, never the nodes' own opinions.
type conditions struct {
	cfg *Config
	// recovery is how long the cluster may take after a crash, and convergence how long after any other fault.
	recovery, convergence time.Duration
	start                 time.Time // of the timeline; set by begin, before any call

	mu             sync.Mutex
	started        bool
	wasCutOff      map[int]bool // the nodes that have ever been down, or without a link to most others
	disturbances   []disturbance
	unsettledUntil time.Time            // the end of the disturbances that the timeline does not show; they lose state
	upFrom         map[int]time.Time    // from when each node must serve; absent for its first process
	undialable     map[int]disturbance  // a process that starts meanwhile cannot join
	brokenAt       map[[2]int]time.Time // when two nodes last could not talk directly
}

func newConditions(cfg *Config) *conditions {
	s := cfg.Scenario
	return &conditions{
		cfg: cfg, recovery: s.Profile.DetectionTime(s.Nodes) + startupTime, convergence: s.ConvergeTimeout(s.Nodes),
		upFrom: map[int]time.Time{}, wasCutOff: map[int]bool{},
		undialable: map[int]disturbance{}, brokenAt: map[[2]int]time.Time{},
	}
}

// begin derives the disturbances from the timeline.
func (c *conditions) begin(start time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started = true
	c.start = start
	everywhere := scenario.Event{Do: "link", Fault: &scenario.Fault{Link: c.cfg.Scenario.Link}}
	for _, ev := range append([]scenario.Event{everywhere}, c.cfg.Plan.Links...) {
		c.addLocked(&ev, time.Now())
	}
	for _, ev := range c.cfg.Plan.Events {
		c.addLocked(&ev, start)
	}
}

func (c *conditions) addLocked(ev *scenario.Event, start time.Time) {
	from := start.Add(ev.At)
	until := start.Add(cmp.Or(ev.Until, forever))
	add := func(until time.Time, h harm) { c.disturbances = append(c.disturbances, disturbance{from, until, h}) }
	switch link := ev.Fault.Link; ev.Do {
	case "add", "stop", "plan", "rollout", "clock", "slow-disk", "unreachable":
	case "reset", "half-open":
		add(from.Add(c.convergence), delaysMoves)
	case "cut", "partition", "isolate": // sampleLinks finds out whether a path remains
		add(until.Add(c.convergence), delaysMoves)
	case "crash", "power-off", "restart", "move", "impostor":
		add(from.Add(c.recovery), losesState)
	case "pause":
		if until.Sub(from) <= maxStall {
			add(until, delaysCalls)
		} else {
			add(until.Add(c.convergence), losesState)
		}
	case "link":
		if link.NoTCP || link.NoDial {
			add(until.Add(c.convergence), delaysMoves)
		}
		if link.NoDial {
			for _, i := range ev.To {
				c.undialable[i] = disturbance{from: from, until: until.Add(c.convergence)}
			}
		}
		if isSlow := link.Bandwidth > 0 || link.Latency.Draw(1<<63) > maxLatency; isSlow || link.Loss > 0 || link.NoUDP {
			add(until.Add(c.convergence), losesPackets)
		}
	default:
		add(until.Add(c.convergence), losesPackets)
	}
}

func (c *conditions) booted(i int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.started {
		return
	}
	c.upFrom[i] = time.Now().Add(c.recovery)
	if d := c.undialable[i]; d.from.Before(c.upFrom[i]) && d.until.After(c.upFrom[i]) {
		c.upFrom[i] = d.until
	}
}

// disturb suspends the promises until the cluster must have converged.
func (c *conditions) disturb() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsettledUntil = time.Now().Add(c.convergence)
}

// sampleLinks records the links that are down, and suspends the promises if two nodes have no path.
func (c *conditions) sampleLinks() {
	cluster := c.cfg.Cluster
	for i := range cluster.Len() {
		broken := 0
		for j := range cluster.Len() {
			if !c.isLinked(i, j) || cluster.Member(i).Paused() || cluster.Member(j).Paused() {
				broken++
				c.mu.Lock()
				c.wasCutOff[i] = c.wasCutOff[i] || 2*broken >= cluster.Len()
				c.brokenAt[[2]int{i, j}] = time.Now()
				c.mu.Unlock()
			}
			if i != j && cluster.Node(i) != nil && c.isRunning(j) && !c.hasPath(i, j) {
				c.disturb()
			}
		}
	}
}

func (c *conditions) isLinked(i, j int) bool {
	return c.cfg.Control.Reaches(i, j) && c.cfg.Control.Reaches(j, i)
}

// hasPath reports whether two nodes reach each other, directly or through one running member.
func (c *conditions) hasPath(i, j int) bool {
	for relay := range c.cfg.Cluster.Len() {
		if c.isLinked(i, j) || !c.isClient(relay) && c.isRunning(relay) && c.isLinked(i, relay) && c.isLinked(relay, j) {
			return true
		}
	}
	return false
}

// harmSince reports whether a disturbance since from may have done at least that harm.
func (c *conditions) harmSince(from time.Time, least harm) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	return least <= losesState && c.unsettledUntil.After(from) || slices.ContainsFunc(c.disturbances, func(d disturbance) bool {
		return d.harm >= least && !d.from.After(now) && d.until.After(from)
	})
}

// calmSince reports whether the only faults since from were links that one relay can replace.
func (c *conditions) calmSince(from time.Time) bool { return !c.harmSince(from, delaysCalls) }

func (c *conditions) isRunning(i int) bool {
	n := c.cfg.Cluster.Node(i)
	if n == nil {
		return false
	}
	select {
	case <-n.Stopping():
		return false
	default:
		return true
	}
}

// upSince reports whether node i has had time to start before from, and is still running.
func (c *conditions) upSince(i int, from time.Time) bool {
	isRunning := c.isRunning(i)
	c.mu.Lock()
	defer c.mu.Unlock()
	return isRunning && c.upFrom[i].Before(from)
}

func (c *conditions) isClient(i int) bool {
	s := c.cfg.Scenario
	return i >= s.Nodes && i < s.Nodes+s.Workload.Clients
}

func (c *conditions) serves(i int, service string) bool {
	nodes, limited := c.cfg.Plan.Services[service]
	return !c.isClient(i) && (!limited || slices.Contains(nodes, i))
}

// serversSince counts the servers of a service that have been up since from.
func (c *conditions) serversSince(service string, from time.Time) (servers int) {
	for i := range c.cfg.Cluster.Len() {
		if c.serves(i, service) && c.upSince(i, from) {
			servers++
		}
	}
	return servers
}

// promiseService reports whether a service must have worked since from.
func (c *conditions) promiseService(service string, from time.Time) bool {
	return c.calmSince(from) && c.serversSince(service, from) > 0
}

// promiseState reports whether a service must still have the state that it had at from.
func (c *conditions) promiseState(service string, from time.Time) bool {
	return !c.harmSince(from, losesState) && c.serversSince(service, from) > 0
}

// reachedThroughout reports whether two nodes could talk directly for as long as a suspicion can last.
func (c *conditions) reachedThroughout(i, j int) bool {
	from := time.Now().Add(-c.recovery)
	if !c.upSince(i, from) || !c.upSince(j, from) || c.harmSince(from, losesPackets) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.brokenAt[[2]int{i, j}].Before(from)
}

// promiseQuorum reports whether a quorum must have been available since from. Unlike a keyed call, a Gather does not wait
// for a server that replaces one that has just left.
func (c *conditions) promiseQuorum(service string, quorum int, from time.Time) bool {
	isRecentLeave := func(ev scenario.Event) bool {
		return ev.Do == "stop" && from.Sub(c.start.Add(ev.At)).Abs() < startupTime
	}
	return c.calmSince(from) && c.serversSince(service, from) >= quorum && !slices.ContainsFunc(c.cfg.Plan.Events, isRecentLeave)
}

// onlyDeployedSince reports whether nodes have only joined and left since from.
func (c *conditions) onlyDeployedSince(from time.Time) bool { return !c.harmSince(from, delaysMoves) }

// onlyOtherCallersFailed reports whether all faults so far were those of clients other than node i.
func (c *conditions) onlyOtherCallersFailed(i int) bool {
	isNoOtherCaller := func(j int) bool { return j == i || !c.isClient(j) }
	return !c.harmSince(time.Time{}, losesPackets) && !slices.ContainsFunc(c.cfg.Plan.Events, func(ev scenario.Event) bool {
		return time.Since(c.start) >= ev.At && slices.ContainsFunc(slices.Concat(ev.Nodes, ev.To), isNoOtherCaller)
	})
}

// stayedWithMajority reports whether node i is in its first process, and has always reached most nodes without loss.
func (c *conditions) stayedWithMajority(i int) bool {
	hadLoss := c.harmSince(time.Time{}, losesPackets)
	c.mu.Lock()
	defer c.mu.Unlock()
	return !hadLoss && !c.wasCutOff[i] && c.upFrom[i].IsZero()
}

// allFaultsEnd reports whether the scenario ends with all its nodes, and with links that lose nothing.
func (c *conditions) allFaultsEnd() bool {
	return !c.harmSince(c.start.Add(forever/2), losesPackets) && !slices.ContainsFunc(c.cfg.Plan.Events, func(ev scenario.Event) bool { return ev.IsPermanent() })
}

// hadOwnLoss reports whether the faults have made at least two links of node i lose packets, other than by a loss everywhere.
func (c *conditions) hadOwnLoss(i int) bool {
	links := 0
	for _, ev := range slices.Concat(c.cfg.Plan.Links, c.cfg.Plan.Events) {
		switch nodes := c.cfg.Scenario.Nodes; {
		case ev.Fault.Link.Loss == 0, len(ev.Nodes) >= nodes && len(ev.To) >= nodes:
		case slices.Contains(ev.Nodes, i):
			links += cmp.Or(len(ev.To), c.cfg.Cluster.Len())
		case slices.Contains(ev.To, i):
			links += len(ev.Nodes)
		}
	}
	return links >= 2
}
