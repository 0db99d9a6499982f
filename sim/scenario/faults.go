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
)

// ChaosKinds returns all kinds of faults that Chaos can inject.
func ChaosKinds() []string {
	return []string{Join, Leave, RollingRestart, Crash, PowerLoss, Pause, Partition, Cut, Loss, Latency}
}

// NeedsPeer reports whether one of ChaosKinds needs at least two nodes.
func NeedsPeer(kind string) bool {
	return slices.Contains([]string{Partition, Cut, Loss, Latency}, kind)
}

// MinChaos is the shortest duration for RandomTimeline.
const MinChaos = 5 * time.Second

// RandomTimeline generates the faults of a test from the scenario's seed, nodes, profile and duration. It uses a random
// subset of the kinds, because a bug that needs several faults of one kind would drown among all others (swarm testing;
// Groce et al., 2012). All faults end.
func (s *Scenario) RandomTimeline(kinds []string) (timeline []Fault) {
	const timePerFault = 8 * time.Second // in the densest timelines
	rnd := rand.New(rand.NewPCG(s.Seed, 0x6368616f))
	kinds = slices.Compact(slices.Sorted(slices.Values(kinds)))
	rnd.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	kinds = kinds[:1+rnd.IntN(len(kinds))]

	const maxFaults = 200
	for left := 1 + rnd.IntN(min(1+int(s.Duration.D()/timePerFault), maxFaults)); left > 0; {
		f := s.randomFault(rnd, kinds)
		if f.Do == "cut" && slices.Equal(f.Nodes, f.To) {
			continue
		}
		if f.For > 0 && f.Each == 0 {
			f.For = s.varyDuration(rnd, f.For)
		}
		if !slices.ContainsFunc(timeline, func(other Fault) bool { return s.stopsOverlap(f, other) }) {
			timeline = append(timeline, f)
		}
		left--
	}
	slices.SortStableFunc(timeline, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
	return timeline
}

// varyDuration makes some faults so short that only calls notice them, and some so long that members are declared dead.
func (s *Scenario) varyDuration(rnd *rand.Rand, usual Duration) Duration {
	switch detection := s.Profile.DetectionTime(s.Nodes); rnd.IntN(4) {
	case 0:
		return logUniform(rnd, 100*time.Millisecond, 2*time.Second)
	case 1:
		return logUniform(rnd, detection/2, detection)
	}
	return usual
}

// stopsOverlap reports whether two faults would stop nodes at the same time. An operator would not do that, because the
// last node to stop could hand its state to nobody.
func (s *Scenario) stopsOverlap(a, b Fault) bool {
	const rejoin = Duration(2 * time.Second)
	return a.Do == "stop" && b.Do == "stop" && a.At < s.endOf(b)+rejoin && b.At < s.endOf(a)+rejoin
}

// endOf returns a time by which a fault that is not repeated has ended.
func (s *Scenario) endOf(f Fault) Duration { return f.At + f.Each*Duration(s.Nodes-1) + f.For }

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
	case f.Do == Crash, f.Do == Pause, f.Do == Partition, f.Do == Cut:
		return []string{f.Do}
	}
	return nil
}

// mixedFaults are the kinds of an ordinary random scenario. Those that occur twice are twice as likely.
func mixedFaults() []string {
	return []string{Crash, Crash, PowerLoss, "kill-and-restart", "move", Leave, Pause, Pause, "slow", Partition, Cut, "link", "reset", "isolate"}
}

// randomFault generates a fault of one of the kinds, which are those of mixedFaults or ChaosKinds.
func (s *Scenario) randomFault(rnd *rand.Rand, kinds []string) Fault {
	span := s.Duration.D() * 3 / 4
	between := func(low, high time.Duration) Duration {
		return Duration((low + time.Duration(rnd.Int64N(int64(high-low)))).Round(time.Millisecond))
	}
	f := Fault{At: between(time.Second, span)}
	rest := s.Duration.D() - f.At.D()
	f.For = Duration(min(between(50*time.Millisecond, 12*time.Second).D(), rest*3/4).Round(time.Millisecond))
	f.Nodes = Nodes{fmt.Sprint(rnd.IntN(s.Nodes))}
	switch kind := kinds[rnd.IntN(len(kinds))]; kind {
	case Crash:
		f.Do = "crash"
	case PowerLoss:
		f.Do = "power-off"
	case "kill-and-restart":
		f.Do, f.For = "restart", 0
	case "move":
		f.Do, f.For = "move", 0
	case Leave:
		f.Do = "stop"
	case Pause:
		f.Do = "pause"
	case "slow":
		f.Do, f.Work = "slow", between(time.Millisecond, 20*time.Millisecond)
	case Join:
		return Fault{At: f.At, Do: "add", Count: 1}
	case RollingRestart:
		down := between(100*time.Millisecond, 2*time.Second)
		return Fault{At: f.At, Do: "stop", Nodes: Nodes{"all"}, For: down, Each: down + between(2*time.Second, 4*time.Second)}
	default:
		return s.randomNetworkFault(rnd, kind, f)
	}
	return f
}

// randomNetworkFault completes f, which has a time, a duration and a node.
func (s *Scenario) randomNetworkFault(rnd *rand.Rand, kind string, f Fault) Fault {
	one := func() Nodes { return Nodes{fmt.Sprint(rnd.IntN(s.Nodes))} }
	switch kind {
	case Loss:
		f.Do = "link"
		f.Link.Loss = float64(1+rnd.IntN(5)) / 10
	case Latency:
		f.Do = "link"
		f.Link.Latency = simnet.Uniform(time.Millisecond, logUniform(rnd, 20*time.Millisecond, time.Second).D())
	case Partition:
		f.Do, f.Nodes = "partition", Nodes{"0"}
		if last := rnd.IntN(s.Nodes - 1); last > 0 {
			f.Nodes = Nodes{fmt.Sprint("0-", last)}
		}
	case Cut:
		f.Do, f.To, f.OneWay = "cut", one(), rnd.IntN(2) == 0
	case "link":
		switch f.Do = "link"; rnd.IntN(4) {
		case 0:
			f.Link = Link{NoUDP: true}
		case 1:
			f.Link, f.To = Link{NoTCP: true}, one()
		default:
			f.Link = Link{Loss: float64(1+rnd.IntN(5)) / 10, Latency: simnet.Pareto(2*time.Millisecond, 1.5)}
		}
	case "reset":
		f.Do, f.For = "reset", 0
		if rnd.IntN(2) == 0 {
			f.Do = "half-open"
		}
	case "isolate":
		f.Do = "isolate"
		if rnd.IntN(3) == 0 {
			f.Do, f.For = "impostor", 0
		}
		if rnd.IntN(3) == 0 {
			// With the lan profile, finding the members and being rejected takes up to 7 s.
			f.Do = "unreachable"
			f.For = max(f.For, Duration(10*time.Second))
			if rnd.IntN(2) == 0 {
				f.Nodes = nil
			}
		}
	}
	return f
}
