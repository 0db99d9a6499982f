package promises

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/internal/options"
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
	breaksAll // as a slow link or processor may
)

// disturbance is a period in which some promises do not hold. It includes the time to recover.
type disturbance struct {
	from, until time.Time
	harm        harm
}

func (d *disturbance) overlaps(from time.Time) bool {
	return !d.from.After(time.Now()) && d.until.After(from)
}

// packetLoss is a period in which some nodes lose packets. It suspends only the promises that involve those nodes.
type packetLoss struct {
	disturbance
	nodes []int
	share float64
}

// conditions knows which promises apply when. It uses only the faults, never the nodes' own opinions.
//
// It reads the faults from the plan, and not from the runner's record of what has happened, because a promise also depends
// on how long a fault will last, and on faults that are about to begin.
type conditions struct {
	cfg *Config
	// recovery is how long the cluster may take after a crash, and convergence how long after any other fault.
	recovery, convergence time.Duration
	safeOutage            time.Duration // the longest that makes no node declare a member dead
	start                 time.Time     // of the timeline; set by begin, before any call

	mu             sync.Mutex
	started        bool
	wasCutOff      map[int]bool // the nodes that have ever been down, or without a link to most others
	disturbances   []disturbance
	losses         []packetLoss
	stalledUntil   time.Time           // the end of the outages that are too short to lose state
	unsettledUntil time.Time           // the end of the disturbances that the timeline does not show; they lose state
	bridgedAt      time.Time           // when a node last reached most others only through a relay
	upFrom         map[int]time.Time   // from when each node must serve; absent for its first process
	undialable     map[int]disturbance // a process that starts meanwhile cannot join
	links          map[[2]int]*link
}

func newConditions(cfg *Config, set *options.Set) *conditions {
	s := cfg.Scenario
	mostNodes := node.Config{Name: "any", Profile: s.Profile}
	set.Configure(&mostNodes)
	return &conditions{
		cfg: cfg, recovery: s.Profile.DetectionTime(s.Nodes) + startupTime, convergence: s.ConvergeTimeout(s.Nodes),
		safeOutage: scenario.MaxSafeOutage(mostNodes.Profile),
		upFrom:     map[int]time.Time{}, wasCutOff: map[int]bool{},
		undialable: map[int]disturbance{}, links: map[[2]int]*link{},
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
	switch ev.Do {
	case "add", "stop", "plan", "rollout", "clock", "slow-disk", "unreachable":
	case "reset", "half-open":
		add(from.Add(c.convergence), delaysMoves)
	case "cut", "partition", "isolate", scenario.Sidecar: // sampleLinks finds out whether a path remains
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
		c.addLinkFaultLocked(ev, disturbance{from: from, until: until.Add(c.convergence)})
	default:
		add(until.Add(c.convergence), breaksAll)
	}
}

func (c *conditions) addLinkFaultLocked(ev *scenario.Event, d disturbance) {
	link := ev.Fault.Link
	if link.FiltersTCP() || link.NoUDP {
		d.harm = delaysMoves
		c.disturbances = append(c.disturbances, d)
	}
	if link.NoDial {
		for _, i := range ev.To {
			c.undialable[i] = d
		}
	}
	if link.Loss > 0 {
		c.losses = append(c.losses, packetLoss{d, slices.Concat(ev.Nodes, ev.To), link.Loss})
	}
	isSlow := link.Bandwidth > 0 || link.Latency.Draw(1<<63) > maxLatency
	if isEverywhere := len(ev.Nodes) == 0; isSlow || isEverywhere && link.Loss > 0 {
		d.harm = breaksAll
		c.disturbances = append(c.disturbances, d)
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

// harmSince reports whether a disturbance since from may have done at least that harm.
func (c *conditions) harmSince(from time.Time, least harm) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	isUnsettled := least <= losesState && c.unsettledUntil.After(from)
	isStalled := least <= delaysCalls && c.stalledUntil.After(from)
	return isUnsettled || isStalled || slices.ContainsFunc(c.disturbances, func(d disturbance) bool { return d.harm >= least && d.overlaps(from) })
}

// lossySince returns the nodes that have lost packets since from.
func (c *conditions) lossySince(from time.Time) map[int]bool { return c.lossySinceAbove(from, 0) }

func (c *conditions) lossySinceAbove(from time.Time, share float64) (nodes map[int]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, loss := range c.losses {
		if loss.overlaps(from) && loss.share > share {
			if nodes == nil {
				nodes = map[int]bool{}
			}
			for _, i := range loss.nodes {
				nodes[i] = true
			}
		}
	}
	return nodes
}

// calmSince reports whether the only faults since from were links that one relay can replace.
func (c *conditions) calmSince(from time.Time) bool {
	return !c.harmSince(from, delaysCalls) && len(c.lossySince(from)) == 0
}

// calmBetween is like calmSince, but allows other nodes to lose packets, unless a relay may be needed.
func (c *conditions) calmBetween(from time.Time, nodes ...int) bool {
	lossy := c.lossySince(from)
	if len(lossy) == 0 {
		return !c.harmSince(from, delaysCalls)
	}
	return !c.harmSince(from, delaysMoves) && !slices.ContainsFunc(nodes, func(i int) bool { return lossy[i] })
}

// calmFor is calmBetween for a caller and all servers of a service.
func (c *conditions) calmFor(caller int, service string, from time.Time) bool {
	return c.calmBetween(from, append(c.serversOf(service), caller)...)
}

func (c *conditions) serversOf(service string) (servers []int) {
	for i := range c.cfg.Cluster.Len() {
		if c.serves(i, service) {
			servers = append(servers, i)
		}
	}
	return servers
}

func (c *conditions) indexOf(name string) int {
	for i := range c.cfg.Cluster.Len() {
		if c.cfg.Cluster.Member(i).Name == name {
			return i
		}
	}
	panic("promises: no node is called " + name)
}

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

func (c *conditions) serves(i int, service string) bool {
	nodes, limited := c.cfg.Plan.Services[service]
	return !c.cfg.Scenario.IsClient(i) && (!limited || slices.Contains(nodes, i))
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
