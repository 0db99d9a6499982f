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
	forever     = 1000 * time.Hour
)

// harm is what a disturbance may do. Each value includes the previous ones.
type harm uint8

const (
	delaysCalls harm = iota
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

	mu             sync.Mutex
	started        bool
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
		upFrom:     map[int]time.Time{},
		undialable: map[int]disturbance{}, brokenAt: map[[2]int]time.Time{},
	}
}

// begin derives the disturbances from the timeline, which starts now.
func (c *conditions) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started = true
	everywhere := scenario.Event{Do: "link", Fault: &scenario.Fault{Link: c.cfg.Scenario.Link}}
	for _, ev := range slices.Concat(c.cfg.Plan.Events, c.cfg.Plan.Links, []scenario.Event{everywhere}) {
		c.addLocked(&ev)
	}
}

func (c *conditions) addLocked(ev *scenario.Event) {
	from := time.Now().Add(ev.At)
	until := time.Now().Add(cmp.Or(ev.Until, forever))
	add := func(until time.Time, h harm) { c.disturbances = append(c.disturbances, disturbance{from, until, h}) }
	switch link := ev.Fault.Link; ev.Do {
	case "add", "stop", "plan", "rollout", "clock", "slow-disk", "unreachable", "reset", "half-open":
	case "cut", "partition", "isolate": // sampleLinks finds out whether a path remains
	case "crash", "power-off", "restart", "move", "impostor":
		add(from.Add(c.recovery), losesState)
	case "pause":
		if until.Sub(from) <= maxStall {
			add(until, delaysCalls)
		} else {
			add(until.Add(c.convergence), losesState)
		}
	case "link":
		if link.NoDial {
			for _, i := range ev.To {
				c.undialable[i] = disturbance{from: from, until: until.Add(c.convergence)}
			}
		}
		if isSlow := link.Bandwidth > 0 || link.Latency.Draw(1<<63) > 10*time.Millisecond; isSlow || link.Loss > 0 || link.NoUDP {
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
		for j := range cluster.Len() {
			if !c.isLinked(i, j) || cluster.Member(i).Paused() || cluster.Member(j).Paused() {
				c.mu.Lock()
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

func (c *conditions) servedSince(service string, from time.Time) bool {
	for i := range c.cfg.Cluster.Len() {
		if c.serves(i, service) && c.upSince(i, from) {
			return true
		}
	}
	return false
}

// promiseService reports whether a service must have worked since from.
func (c *conditions) promiseService(service string, from time.Time) bool {
	return c.calmSince(from) && c.servedSince(service, from)
}

// promiseState reports whether a service must still have the state that it had at from.
func (c *conditions) promiseState(service string, from time.Time) bool {
	return !c.harmSince(from, losesState) && c.servedSince(service, from)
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
