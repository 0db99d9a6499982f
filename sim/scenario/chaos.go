package scenario

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/sim/simnet"
)

// The kinds of faults that a test can allow. They are the values of sim.Fault, which describes them.
const (
	Join           = "join"
	Leave          = "leave"
	RollingRestart = "rolling-restart"
	Crash          = "crash"
	PowerLoss      = "power-loss"
	Pause          = "pause"
	Partition      = "partition"
	Cut            = "cut"
	Loss           = "loss"
	Latency        = "latency"
	Firewall       = "firewall"
	Sidecar        = "sidecar"
	Outage         = "outage"
)

// ChaosKinds returns all kinds of faults that Chaos can inject.
func ChaosKinds() []string {
	return []string{Join, Leave, RollingRestart, Crash, PowerLoss, Pause, Partition, Cut, Loss, Latency, Firewall, Sidecar, Outage}
}

// NeedsPeer reports whether one of ChaosKinds needs at least two nodes.
func NeedsPeer(kind string) bool {
	return slices.Contains([]string{Partition, Cut, Loss, Latency, Firewall, Sidecar}, kind)
}

// MinChaos is the shortest duration for RandomTimeline.
const MinChaos = 5 * time.Second

// Allowed describes the faults that a test can have.
type Allowed struct {
	Kinds        []string // some of ChaosKinds
	Dependencies []string // The kind Outage needs at least one.
	LateWrites   bool     // an outage may have the mode RunLate
	MaxDown      int      // see mostDown; 0: no limit
}

func (a Allowed) modes() []string {
	return slices.DeleteFunc(OutageModes(), func(mode string) bool { return mode == RunLate && !a.LateWrites })
}

// RandomTimeline generates the faults of a test from the scenario's seed, nodes, profile and duration. It uses a random
// subset of the kinds, because a bug that needs several faults of one kind would drown among all others (swarm testing;
// Groce et al., 2012). All faults end.
func (s *Scenario) RandomTimeline(allowed Allowed) []Fault {
	const (
		timePerFault = 8 * time.Second // in the densest timelines
		maxFaults    = 200
	)
	rnd := rand.New(rand.NewPCG(s.Seed, 0x6368616f))
	kinds := slices.Compact(slices.Sorted(slices.Values(allowed.Kinds)))
	rnd.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	hasOutages := slices.Contains(kinds, Outage)
	kinds = kinds[:1+rnd.IntN(len(kinds))]
	if hasOutages && rnd.IntN(2) == 0 { // One kind stands for all modes of each dependency, so it needs more weight.
		kinds = append(kinds, slices.Repeat([]string{Outage}, len(kinds)*len(allowed.Dependencies))...)
	}

	starts := make([]Duration, 1+rnd.IntN(min(1+int(s.Duration.D()/timePerFault), maxFaults)))
	for i := range starts {
		starts[i] = uniform(rnd, time.Second, s.Duration.D())
	}
	slices.Sort(starts)

	g := &chaosGenerator{script: *s, rnd: rnd, allowed: allowed, faults: len(starts)}
	g.script.Timeline = nil
	for _, at := range starts {
		g.add(kinds[rnd.IntN(len(kinds))], at)
	}
	return g.script.Timeline
}

// chaosGenerator draws the faults of one timeline.
//
// Invariant: faults are added in chronological order, so each can name any node that has joined before it.
type chaosGenerator struct {
	script  Scenario
	rnd     *rand.Rand
	allowed Allowed
	faults  int // how many will be drawn
}

func (g *chaosGenerator) add(kind string, at Duration) {
	const maxJoins = 10 // Each node makes the run slower.
	if kind == Join && g.script.nodesBefore(at) >= g.script.Nodes+maxJoins {
		return
	}
	f := g.draw(kind, at)
	if slices.ContainsFunc(g.script.Timeline, func(earlier Fault) bool { return g.stopsOverlap(earlier, f) }) {
		return
	}
	extended := g.script
	extended.Timeline = append(extended.Timeline, f)
	if g.allowed.MaxDown == 0 || extended.mostDown() <= g.allowed.MaxDown {
		g.script = extended
	}
}

func (g *chaosGenerator) draw(kind string, at Duration) Fault {
	rnd := g.rnd
	shuffled := rnd.Perm(g.script.nodesBefore(at)) // Any prefix is a random subset.
	f := Fault{At: at, Do: kind, Nodes: nodesOf(shuffled[:1]), For: g.duration()}
	switch kind {
	case Join:
		return Fault{At: at, Do: "add", Count: 1}
	case Leave:
		f.Do = "stop"
	case RollingRestart:
		f.Do = "stop"
		f.Nodes = Nodes{fmt.Sprint("0-", len(shuffled)-1)}
		f.For = uniform(rnd, 100*time.Millisecond, 2*time.Second)
		f.Each = f.For + uniform(rnd, 2*time.Second, 4*time.Second)
	case PowerLoss:
		f.Do = "power-off"
	case Partition:
		f.Nodes = nodesOf(shuffled[:1+rnd.IntN(min(len(shuffled)-1, cmp.Or(g.allowed.MaxDown, len(shuffled))))])
	case Cut:
		f.To = nodesOf(shuffled[1:2])
		f.OneWay = rnd.IntN(2) == 0
	case Loss:
		f.Do = "link"
		f.Link.Loss = float64(1+rnd.IntN(5)) / 10
		if sharesUplink := rnd.IntN(4) == 0; sharesUplink {
			f.Nodes = nodesOf(shuffled[:1+rnd.IntN(len(shuffled)-1)])
		}
	case Firewall:
		f.Do = "link"
		f.Link = firewallRule(rnd)
		if rnd.IntN(3) == 0 {
			f.To = nodesOf(shuffled[1:2])
		}
	case Sidecar:
		f.Link.CloseDial = rnd.IntN(2) == 0
	case Latency:
		f.Do = "link"
		f.Link.Latency = simnet.Uniform(time.Millisecond, logUniform(rnd, 20*time.Millisecond, time.Second).D())
	case Outage:
		f.Nodes = nodesOf(shuffled)
		if rnd.IntN(2) == 0 {
			f.Nodes = nodesOf(shuffled[:1+rnd.IntN(len(shuffled))])
		}
		f.Dependency = oneOf(rnd, g.allowed.Dependencies...)
		f.Mode = oneOf(rnd, g.allowed.modes()...)
	}
	return f
}

// duration draws how long a fault lasts. On average, a timeline has at most two long faults, because with more, little of the
// cluster would ever work.
func (g *chaosGenerator) duration() Duration {
	const usual = 12 * time.Second
	longest := g.script.Duration.D() / 2
	detection := g.script.Profile.DetectionTime(g.script.Nodes)
	if isLong := g.rnd.IntN(max(4, g.faults/2)) == 0; isLong {
		return uniform(g.rnd, min(usual, longest/2), longest)
	}
	switch g.rnd.IntN(4) {
	case 3:
		return nearMiss(g.rnd, g.script.Profile)
	case 0: // Only calls notice the fault.
		return logUniform(g.rnd, 100*time.Millisecond, 2*time.Second)
	case 1: // A member is declared dead.
		return logUniform(g.rnd, detection/2, detection)
	}
	return uniform(g.rnd, 50*time.Millisecond, min(usual, longest))
}

// stopsOverlap reports whether two faults would stop nodes at the same time. An operator would not do that, because the
// last node to stop could hand its state to nobody.
func (g *chaosGenerator) stopsOverlap(earlier, later Fault) bool {
	return earlier.Do == "stop" && later.Do == "stop" && later.At < g.script.endOf(earlier)+Duration(rejoinTime)
}

// endOf returns a time by which a fault that is not repeated has ended.
func (s *Scenario) endOf(f Fault) Duration {
	nodes := s.nodesBefore(f.At) - s.Workload.Clients
	return f.At + f.Each*Duration(nodes-1) + f.For
}

func nodesOf(indices []int) (nodes Nodes) {
	for _, i := range slices.Sorted(slices.Values(indices)) {
		nodes = append(nodes, fmt.Sprint(i))
	}
	return nodes
}

// chaosKindsOf returns those of ChaosKinds that can lead to a fault. There are none for a fault that only a person writes.
func chaosKindsOf(f Fault) []string {
	switch {
	case f.Do == "add":
		return []string{Join}
	case f.Do == "stop": // Shrink reduces a rolling restart to one node.
		return []string{Leave, RollingRestart}
	case f.Do == "power-off":
		return []string{PowerLoss}
	case f.Do == "link" && f.Link.Loss > 0:
		return []string{Loss}
	case f.Do == "link" && !f.Link.Latency.IsZero():
		return []string{Latency}
	case f.Do == "link" && (f.Link.NoUDP || f.Link.FiltersTCP()):
		return []string{Firewall}
	case f.Do == Sidecar, f.Do == Crash, f.Do == Pause, f.Do == Partition, f.Do == Cut, f.Do == Outage:
		return []string{f.Do}
	}
	return nil
}
