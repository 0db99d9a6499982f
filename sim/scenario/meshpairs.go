package scenario

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/sim/internal/options"
)

// addCombinations extends a scenario of RandomMesh with a rollout and pairs of faults, which independent draws rarely
// produce. It has its own random source, and appends its faults, so that it does not change the rest of a seed's timeline.
// Mutants depend on that part.
func (g meshGenerator) addCombinations() {
	const combinationStream = 0x7061697273 // any number that no other stream of this seed has
	g.rnd = rand.New(rand.NewPCG(g.Seed, combinationStream))
	if g.rnd.IntN(3) == 0 {
		g.addRollout()
	}
	for range oneOf(g.rnd, 0, 2, 3) {
		g.addFaultPair(g.Services[oneOf(g.rnd, meshServices()...)])
	}
	if slices.Contains(g.Options, options.MixedProfiles) {
		g.Profile = membership.LAN // The limits of the invariants follow the slowest node.
	}
}

// addRollout gives the nodes two versions, and starts a rollout that lasts.
func (g meshGenerator) addRollout() {
	g.Versions = oneOf(g.rnd, []string{"v1", "v2"}, []string{"v2", "v2", "v1"})
	g.Timeline = append(g.Timeline, Fault{
		At: uniform(g.rnd, 0, g.Duration.D()/2), Do: "rollout", Nodes: g.someNodes(1), Version: "v2", Percent: oneOf(g.rnd, 0, 10, 50, 100),
	})
}

// addFaultPair ends the script with a fault of one server's network, during which other servers of its service stall or restart.
func (g meshGenerator) addFaultPair(servers Nodes) {
	if len(servers) < 2 {
		return
	}
	servers = slices.Clone(servers)
	g.rnd.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })

	network := oneOf(g.rnd,
		Fault{Do: Sidecar},
		Fault{Do: "isolate"},
		Fault{Do: "link", Link: firewallRule(g.rnd)},
		Fault{Do: "link", Link: Link{NoUDP: true, NoDial: true}}, // The members disagree the longest about a node with only its open connections.
	)
	network.Nodes = servers[:1]
	network.At = g.Duration
	network.For = g.between(5, 8)

	stall := logUniform(g.rnd, 80*time.Millisecond, 600*time.Millisecond)
	process := oneOf(g.rnd,
		Fault{Do: "pause", For: stall, Times: 4, Every: Duration(time.Second)},
		Fault{Do: oneOf(g.rnd, "crash", "crash", "stop"), For: g.between(0.02, 0.2)},
	)
	process.Nodes = servers[1 : 2+g.rnd.IntN(len(servers)-1)]
	process.At = network.At + uniform(g.rnd, 0, 3*MaxSafeOutage(g.Profile)) // before, during or after the detection

	g.Timeline = append(g.Timeline, network, process)
	g.Duration = network.At + network.For + Duration(6*g.unit)
}
