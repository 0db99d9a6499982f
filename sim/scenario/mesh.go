package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/sim/internal/options"
	"github.com/meshnode/meshnode/sim/simnet"
)

const (
	meshAt    = 1
	meshEvery = 5
)

// meshServices are the services of Workload.Mesh, except for the pool.
func meshServices() []string {
	return []string{"cache", "counter", "feed", "jobs", "register", "replica"}
}

// RandomMesh generates a scenario with Workload.Mesh: its configuration, and its faults. The services run on different
// members. Some faults of links last throughout, while other faults come and go.
func RandomMesh(seed uint64) *Scenario {
	g := meshGenerator{rnd: rand.New(rand.NewPCG(seed, 0x6d657368)), unit: time.Second}
	g.Scenario = &Scenario{
		Name: fmt.Sprintf("mesh-%d", seed), Seed: seed, Nodes: 2 + g.rnd.IntN(8), Profile: membership.Local, Partitions: 256, Join: JoinName,
	}
	if g.rnd.IntN(6) == 0 {
		g.Profile = membership.LAN
		g.unit *= 3
	}
	g.configure()
	kinds := g.rnd.Perm(passingKinds)[:oneOf(g.rnd, 1, 2, passingKinds)] // Most faults suspend promises, and so hide the bugs that others show.
	at := g.between(2, 4)
	for i := range 2 + g.rnd.IntN(4) {
		f := g.passingFault(oneOf(g.rnd, kinds...))
		if isCallersTurn := g.rnd.IntN(2+4*i) == 0; isCallersTurn && g.Workload.Clients > 0 { // Mostly first, before other faults can explain a failure.
			f = g.callerFault()
		}
		f.At = at
		g.Timeline = append(g.Timeline, f)
		if endsByRestart := f.Times == 0 && f.isOfLinks() && g.rnd.IntN(2) == 0; endsByRestart { // as an operator or a liveness probe would
			g.Timeline = append(g.Timeline, Fault{At: at + f.For*9/10, Do: "crash", Nodes: f.Nodes[:1], For: f.For / 5})
		}
		g.Duration = max(g.Duration, at+f.For+f.Every*Duration(f.Times)+Duration(18*g.unit))
		at += g.between(0.1, 25)
	}
	switch kind := g.rnd.IntN(8); {
	case g.Nodes < 5 || kind < 2:
	case kind == 2:
		g.addBridge()
	default:
		g.addLastingFaults()
	}
	if g.rnd.IntN(3) == 0 {
		g.addLossOrLookalike()
	}
	if g.Profile == membership.LAN {
		g.addLongFirewall()
	}
	g.addCombinations()
	return g.Scenario
}

func (f *Fault) isOfLinks() bool {
	return slices.Contains([]string{"link", Sidecar, "isolate", Partition}, f.Do)
}

func oneOf[T any](rnd *rand.Rand, values ...T) T { return values[rnd.IntN(len(values))] }

// configure draws all but the faults.
func (g meshGenerator) configure() {
	const optionStream = 0x6578747261 // any number that no other stream of this seed has
	g.Options = options.Draw(g.rnd, rand.New(rand.NewPCG(g.Seed, optionStream)))
	g.Workload = Workload{Mesh: true, Load: oneOf(g.rnd, 0.2, 0.6, 0.6), Clients: oneOf(g.rnd, 0, 1, 2), Callers: oneOf(g.rnd, 0, 2, 10)}
	if roundTrip := oneOf(g.rnd, 0, 0, 4, 30, 30) * int(time.Millisecond); roundTrip > 0 {
		g.Link.Latency = simnet.Constant(time.Duration(roundTrip / 2))
	}
	g.Services = map[string]Nodes{options.PoolService: g.someNodes(oneOf(g.rnd, 1, 2, 3))}
	sizes := oneOf(g.rnd, []int{g.Nodes}, []int{1, 2, 3, g.Nodes})
	for _, service := range meshServices() {
		g.Services[service] = g.someNodes(oneOf(g.rnd, sizes...))
	}
}

// callerFault returns a fault of one of Workload.Clients, without its time.
func (g meshGenerator) callerFault() Fault {
	caller := strconv.Itoa(g.Nodes + g.rnd.IntN(g.Workload.Clients))
	return Fault{Do: oneOf(g.rnd, "crash", "power-off", "pause", "isolate"), Nodes: Nodes{caller}, For: g.between(1, 10)}
}

type meshGenerator struct {
	*Scenario
	rnd  *rand.Rand
	unit time.Duration // of the times that depend on the profile
}

func (g meshGenerator) between(low, high float64) Duration {
	return logUniform(g.rnd, time.Duration(low*float64(g.unit)), time.Duration(high*float64(g.unit)))
}

func (g meshGenerator) someNodes(count int) (nodes Nodes) {
	for _, i := range g.rnd.Perm(g.Nodes)[:min(count, g.Nodes)] {
		nodes = append(nodes, strconv.Itoa(i))
	}
	return nodes
}

// passingKinds is the number of cases of passingFault. Those that share a fault make it more likely.
const passingKinds = 23

// passingFault returns a fault without its time.
func (g meshGenerator) passingFault(kind int) Fault {
	pair := g.someNodes(2)
	one := pair[:1]
	briefly := logUniform(g.rnd, 200*time.Millisecond, 600*time.Millisecond)
	times := 2 + g.rnd.IntN(6)
	every := logUniform(g.rnd, 2*time.Second, 4*time.Second)
	switch kind {
	case 0:
		return Fault{Do: "cut", Nodes: one, To: pair[1:], OneWay: true, For: briefly, Times: times, Every: every}
	case 1, 2:
		return Fault{Do: "pause", Nodes: one, For: briefly, Times: times, Every: every}
	case 3:
		return Fault{Do: []string{"crash", "power-off", "pause"}[g.rnd.IntN(3)], Nodes: one, For: g.between(1, 25)}
	case 4, 5:
		return Fault{Do: "stop", Nodes: one, For: g.between(0.5, 10)}
	case 6, 10: // a crash loop, of one node or of all that have some code
		if servers := g.Services[oneOf(g.rnd, meshServices()...)]; len(servers) < g.Nodes {
			one = servers
		}
		return Fault{Do: "crash", Nodes: one, For: g.between(0.2, 1.5), Times: times, Every: g.between(2, 3)}
	case 7:
		return Fault{Do: "partition", Nodes: g.someNodes(1 + g.rnd.IntN(g.Nodes/2)), For: g.between(1, 6)}
	case 11, 14: // a zone that is cut off again and again, for about as long as its detection takes
		length := g.between(1.5, 3.5)
		return Fault{Do: "partition", Nodes: g.someNodes(max(g.Nodes/3, 1)), For: length, Times: 2 + times, Every: length + g.between(2, 4)}
	case 12, 13: // a deploy, whose leaves may overlap
		return Fault{Do: "stop", Nodes: g.someNodes(min(3, g.Nodes-1)), For: g.between(0.5, 2), Each: g.between(0.3, 3)}
	case 15, 16, 21:
		return Fault{Do: "link", Nodes: one, To: oneOf(g.rnd, nil, nil, nil, pair[1:]), Link: firewallRule(g.rnd), For: g.between(4, 20)}
	case 17:
		return Fault{Do: Sidecar, Nodes: one, Link: Link{CloseDial: g.rnd.IntN(3) == 0}, For: g.between(0.3, 15)}
	case 18, 19:
		return Fault{Do: oneOf(g.rnd, "isolate", "isolate", Cut), Nodes: one, OneWay: true, For: nearMiss(g.rnd, g.Profile), Times: times, Every: g.between(5, 7)}
	case 20, 22:
		return Fault{Do: "isolate", Nodes: one, For: g.between(8, 25)}
	case 8:
		return Fault{Do: []string{"reset", "half-open"}[g.rnd.IntN(2)], Nodes: one}
	}
	return Fault{Do: "link", Nodes: one, Link: Link{Loss: float64(1+g.rnd.IntN(4)) / 10}, For: g.between(0.5, 5)}
}

// addLastingFaults impairs up to two links without a node in common, until the end of the script.
func (g meshGenerator) addLastingFaults() {
	ends := g.someNodes(4)
	for i := range []int{0, 1, 1, 2}[g.rnd.IntN(4)] {
		f := Fault{At: g.between(0.5, 8), Do: "link", Nodes: Nodes{ends[2*i]}, To: Nodes{ends[2*i+1]}}
		f.For = g.Duration - f.At
		switch kind := g.rnd.IntN(10); {
		case kind == 0:
			f.Link.Loss = 0.2
		case kind == 1:
			f.Link.NoTCP = true
		case kind == 2 && i == 0: // a new firewall, or a new address
			f.Link.NoDial = true
			f.Nodes = Nodes{"all"}
			f.OneWay = true
			g.Timeline = append(g.Timeline, Fault{At: f.At, Do: "half-open", Nodes: f.To})
		default:
			f.Do = "cut"
			f.OneWay = kind%2 == 0
		}
		g.Timeline = append(g.Timeline, f)
	}
}

// addBridge splits the nodes until the end of the script, except for one or two that still reach both sides.
func (g meshGenerator) addBridge() {
	sides := g.someNodes(g.Nodes - 1 - g.rnd.IntN(2))
	split := 1 + g.rnd.IntN(len(sides)-1)
	at := g.between(0.5, 8)
	g.Timeline = append(g.Timeline, Fault{
		At: at, For: g.Duration - at, Do: "cut", Nodes: sides[:split], To: sides[split:], OneWay: g.rnd.IntN(3) == 0,
	})
}

// addLossOrLookalike adds members that lose packets, or a fault that no member may take for that. It lasts long enough for a
// verdict, and for the later faults to meet that verdict.
func (g meshGenerator) addLossOrLookalike() {
	const verdictTime = Duration(30 * time.Second)
	pair := g.someNodes(2)
	one := pair[:1]
	lossy := Link{Loss: oneOf(g.rnd, 0.12, 0.12, 0.3, 0.5)}
	f := Fault{Do: "link", Nodes: one, Link: lossy}
	if g.rnd.IntN(2) == 0 {
		f = oneOf(g.rnd,
			Fault{Do: "link", Nodes: g.someNodes(max(g.Nodes/2, min(2, g.Nodes-1))), Link: lossy}, // behind one uplink
			Fault{Do: "link", Nodes: Nodes{"all"}, To: Nodes{"all"}, Link: lossy},
			Fault{Do: "link", Nodes: one, To: pair[1:], Link: lossy},
			Fault{Do: "partition", Nodes: g.someNodes(1 + g.rnd.IntN(g.Nodes/2))},
			Fault{Do: "slow", Nodes: one, Work: logUniform(g.rnd, 2*time.Millisecond, 50*time.Millisecond)},
		)
	}
	f.At = g.Duration
	f.For = verdictTime * 4 / 3
	if overlaps := f.Do == "link" && g.rnd.IntN(4) > 0; overlaps {
		for i := range g.Timeline {
			g.Timeline[i].At += verdictTime
		}
		f.At = g.between(0.5, 1)
		f.For = verdictTime + g.Duration - f.At
	}
	g.Timeline = append(g.Timeline, f)
	g.Duration = f.At + f.For + Duration(18*g.unit)
}

// addLongFirewall ends the script with a rule that stays while the members remove each other. With the local profile, that is
// over before a lease has expired.
func (g meshGenerator) addLongFirewall() {
	f := Fault{At: g.Duration, For: Duration(25 * time.Second), Do: "link", Nodes: g.someNodes(1), Link: firewallRule(g.rnd)}
	g.Timeline = append(g.Timeline, f)
	g.Duration = f.At + f.For + Duration(18*g.unit)
}
