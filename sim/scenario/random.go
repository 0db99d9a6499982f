package scenario

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/simnet"
)

// Random generates a scenario from a seed: a small mesh under load with one to eight faults, in
// which all invariants should hold. All faults are reverted before the script finishes, except a
// permanent crash in one scenario in three and a permanent leave in some. Some seeds select a
// variant:
//
// One in five has entities, whose handoffs coincide with faults, and finishes with a rolling
// restart. Every sixth has a fault that outlasts gossip's memory of dead members. In every
// thirtieth, most of a larger mesh crashes and a partition between the survivors must heal in time.
// Every tenth has durable entities, and an operator who makes mistakes. Half of all scenarios also
// have balancing, arbitrary plans and rollouts. Another tenth are those of RandomShop, and a fifth
// those of RandomMesh.
func Random(seed uint64) *Scenario {
	if seed%shopEvery == shopAt {
		return RandomShop(seed)
	}
	if seed%meshEvery == meshAt {
		return RandomMesh(seed)
	}
	s := randomVariant(seed)
	if rnd := rand.New(rand.NewPCG(seed, 0x706c616e)); rnd.IntN(2) == 0 && s.Expect.Heal == 0 {
		s.addPlacement(rnd)
	}
	return s
}

// addPlacement adds a plan or a rollout just before or during each fault. The first and the last node are
// on different sides of every partition.
func (s *Scenario) addPlacement(rnd *rand.Rand) {
	s.Rebalance = true
	s.Versions = []string{"v1", "v2"}
	if !s.Workload.Entities {
		s.Workload.Keys.Distribution = "zipf"
		s.Workload.Keys.Shift = logUniform(rnd, 3*time.Second, 3*time.Minute)
	}
	for _, other := range s.Timeline {
		f := Fault{At: max(other.At-logUniform(rnd, time.Millisecond, time.Second), 0), Do: "plan", Nodes: Nodes{"random:1"}}
		if rnd.IntN(3) > 0 {
			f.At = min(other.At+Duration(rnd.Int64N(other.For.D().Milliseconds()+50))*Duration(time.Millisecond), s.Duration)
		}
		if other.Do == "partition" || rnd.IntN(4) == 0 {
			f.Nodes = Nodes{"first", "last"}
		}
		if rnd.IntN(3) == 0 {
			f.Do = "rollout"
			f.Version = []string{"", "v1", "v2", "v2", "absent"}[rnd.IntN(5)]
			f.Percent = 25 * rnd.IntN(5)
		} else if rnd.IntN(3) == 0 && s.Expect.Availability == 0 {
			f.To = Nodes{"random:1"} // as if the planner had crashed while it published
		}
		s.Timeline = append(s.Timeline, f)
	}
}

func randomVariant(seed uint64) *Scenario {
	if seed%mistakesEvery == mistakesAt {
		return randomMistakes(seed)
	}
	if seed%entitiesEvery == 0 {
		return randomEntities(seed)
	}
	if seed%massFailureEvery == massFailureAt {
		return randomMassFailure(seed)
	}
	rnd := rand.New(rand.NewPCG(seed, 0x66757a7a))
	s := &Scenario{
		Name: fmt.Sprintf("random-%d", seed), Seed: seed, Nodes: 3 + rnd.IntN(6), Profile: membership.Local,
		Duration: Duration(time.Duration(20+rnd.IntN(20)) * time.Second), Partitions: 1024,
		Workload: Workload{
			Rate: 100 + 100*float64(rnd.IntN(3)), Writes: 0.5, Keys: Keys{Count: 200},
			Work: simnet.Uniform(0, time.Duration(1+rnd.IntN(20))*time.Millisecond),
		},
	}
	if rnd.IntN(3) == 0 {
		s.Profile = membership.LAN
		s.Duration *= 2
	}
	if rnd.IntN(4) == 0 {
		s.Workload.Clients = 1 + rnd.IntN(2)
	}
	if rnd.IntN(4) == 0 {
		s.Link.Latency = simnet.Pareto(500*time.Microsecond, 2.5)
	}
	if rnd.IntN(5) == 0 {
		s.Link.Loss = 0.01
		s.Link.Duplicate = 0.01
		s.Link.Reorder = 0.05
		s.Link.Jitter = Duration(5 * time.Millisecond)
	}
	s.Expect.FalsePositives = new(int) // no healthy node may be declared dead, even briefly
	for range 1 + rnd.IntN(8) {
		s.Timeline = append(s.Timeline, s.randomFault(rnd))
	}
	s.Join = s.randomJoin(rand.New(rand.NewPCG(seed, 0x6a6f696e)))
	if rnd.IntN(3) == 0 {
		at := time.Second + time.Duration(rnd.Int64N(int64(s.Duration.D()/2)))
		s.Timeline = append(s.Timeline, Fault{At: Duration(at.Round(time.Millisecond)), Do: "crash", Nodes: Nodes{fmt.Sprint(rnd.IntN(s.Nodes))}})
	}
	if seed%6 == 5 {
		s.outlastGossip(rand.New(rand.NewPCG(seed, 0x666f7267)))
	}
	return s
}

const (
	massFailureAt    = 27
	massFailureEvery = 30
)

// randomMassFailure returns a smaller variant of the shipped scenario "ghosts".
func randomMassFailure(seed uint64) *Scenario {
	rnd := rand.New(rand.NewPCG(seed, 0x67686f73))
	left := 4 + rnd.IntN(2)
	dead := 20 + rnd.IntN(9)
	seconds := func(least, more int) Duration {
		return Duration(time.Duration(least*1000+rnd.IntN(more*1000)) * time.Millisecond)
	}
	first := 2 + rnd.IntN(left-3) // of the second side; a node that is alone would just ask its seeds
	cut := Fault{
		At: seconds(35, 5), For: seconds(45, 5), Do: "partition",
		Nodes: Nodes{fmt.Sprintf("%d-%d", first, left-1)}, To: Nodes{fmt.Sprintf("0-%d", first-1)},
	}
	return &Scenario{
		Name: fmt.Sprintf("random-%d", seed), Seed: seed, Nodes: left + dead, Profile: membership.Local,
		Duration: cut.At + cut.For + seconds(6, 1), Partitions: 1024,
		Workload: Workload{Rate: 20, Writes: 0.5, Keys: Keys{Count: 200}},
		Timeline: []Fault{
			{At: seconds(1, 4), Do: []string{"crash", "power-off"}[rnd.IntN(2)], Nodes: Nodes{fmt.Sprintf("%d-%d", left, left+dead-1)}},
			cut,
		},
		Expect: Expect{Heal: Duration(5 * time.Second)},
	}
}

// outlastGossip adds a partition, or a paused node that misses another node's leave. The fault
// lasts until gossip has forgotten the dead members, so the script is extended.
func (s *Scenario) outlastGossip(rnd *rand.Rand) {
	forgotten := Duration(30 * time.Second) // after a crash or a leave: detected, and no longer sent gossip
	if s.Profile == membership.LAN {
		forgotten *= 2
	}
	at := Duration(1+rnd.IntN(10)) * Duration(time.Second)
	leave := at + Duration(5*time.Second)
	end := at + Duration(5*time.Second) + forgotten
	if rnd.IntN(2) == 0 {
		s.Timeline = append(s.Timeline, Fault{At: at, Do: "partition", Nodes: Nodes{fmt.Sprintf("0-%d", rnd.IntN(s.Nodes-1))}, For: end - at})
	} else {
		paused := rnd.IntN(s.Nodes)
		leaver := (paused + 1 + rnd.IntN(s.Nodes-1)) % s.Nodes
		s.Timeline = append(s.Timeline,
			Fault{At: at, Do: "pause", Nodes: Nodes{fmt.Sprint(paused)}, For: end - at},
			Fault{At: at, Do: "isolate", Nodes: Nodes{fmt.Sprint(paused)}, For: end - at - Duration(time.Second)},
			Fault{At: leave, Do: "stop", Nodes: Nodes{fmt.Sprint(leaver)}})
	}
	s.Duration = max(s.Duration, end+Duration(5*time.Second))
}

// randomJoin chooses the value of Scenario.Join. It avoids JoinFirst if the first node changes
// address: without seeds, that node could not rejoin.
func (s *Scenario) randomJoin(rnd *rand.Rand) string {
	moves := slices.ContainsFunc(s.Timeline, func(f Fault) bool { return f.Do == "move" && slices.Contains(f.Nodes, "0") })
	switch rnd.IntN(6) {
	case 0:
		return JoinName
	case 1:
		if !moves {
			return JoinFirst
		}
	}
	return ""
}

const entitiesEvery = 4

// randomEntities returns a scenario in which entities are called while nodes join and leave. Each
// join or leave coincides with a fault. Once the faults are over, the initial nodes restart one by
// one. One scenario in eight has no faults, and no call may fail in it.
func randomEntities(seed uint64) *Scenario {
	rnd := rand.New(rand.NewPCG(seed, 0x656e7469))
	s := &Scenario{
		Name: fmt.Sprintf("random-%d", seed), Seed: seed, Nodes: 3 + rnd.IntN(3), Profile: membership.Local, Partitions: 256,
		Link:     Link{Latency: simnet.Uniform(200*time.Microsecond, logUniform(rnd, time.Millisecond, 15*time.Millisecond).D())},
		Workload: Workload{Entities: true, Rate: 30, Writes: 0.7, Keys: Keys{Count: 200}, Work: simnet.Uniform(0, 20*time.Millisecond)},
	}
	if rnd.IntN(4) == 0 {
		s.Profile = membership.LAN
	}
	if rnd.IntN(2) == 0 { // most entities then have no write during a fault, so no conflict masks their loss
		s.Workload.Keys.Distribution = "zipf"
	}
	faultless := rnd.IntN(8) == 0
	changes := 2 + rnd.IntN(4)
	leavers := rnd.Perm(s.Nodes)[2:] // two nodes stay, so that the state has somewhere to go
	at := Duration(2 * time.Second)
	over := Duration(0)
	for range changes {
		fault := s.randomDisruption(rnd, at)
		// The join or leave happens just before the fault, to disrupt the handoff, or during it.
		change := Fault{At: at - logUniform(rnd, time.Millisecond, time.Second), Do: "add", Count: 1}
		if !faultless {
			s.Timeline = append(s.Timeline, fault)
			if rnd.IntN(2) == 0 {
				change.At = at + logUniform(rnd, 10*time.Millisecond, fault.For.D())
			}
		}
		if len(leavers) > 0 && rnd.IntN(3) > 0 {
			change = Fault{At: change.At, Do: "stop", Nodes: Nodes{fmt.Sprint(leavers[0])}, For: logUniform(rnd, 100*time.Millisecond, 10*time.Second)}
			leavers = leavers[1:]
		}
		s.Timeline = append(s.Timeline, change)
		over = max(over, at+fault.For, change.At+Duration(node.DefaultDrainTimeout+2*time.Second))
		at += logUniform(rnd, 100*time.Millisecond, 20*time.Second)
	}
	if faultless {
		s.Expect.Availability = 1
	}
	restart := Fault{
		At: over + Duration(s.ConvergeTimeout(s.Nodes+changes).Round(time.Second)+time.Second), Do: "stop", Nodes: Nodes{"all"},
		For: Duration(time.Second), Each: Duration(4 * time.Second),
	}
	s.Timeline = append(s.Timeline, restart)
	s.Duration = restart.At + restart.Each*Duration(s.Nodes)
	return s
}

// randomDisruption generates a fault that kills no process. A long pause or partition makes the
// failure detector declare live nodes dead.
func (s *Scenario) randomDisruption(rnd *rand.Rand, at Duration) Fault {
	f := Fault{At: at, Nodes: Nodes{fmt.Sprint(rnd.IntN(s.Nodes))}, For: logUniform(rnd, 500*time.Millisecond, 40*time.Second)}
	switch rnd.IntN(8) {
	case 0, 1, 2:
		f.Do, f.For = "pause", logUniform(rnd, 100*time.Millisecond, 3*time.Minute)
	case 3:
		f.Do = "link"
		f.Link = Link{Loss: float64(1+rnd.IntN(5)) / 10, Duplicate: 0.05, Reorder: 0.3, Jitter: Duration(80 * time.Millisecond)}
	case 4:
		f.Do = "link"
		f.Link = Link{Bandwidth: 2000 << rnd.IntN(5), Latency: simnet.Constant(logUniform(rnd, 10*time.Millisecond, 300*time.Millisecond).D())}
	case 5:
		f.Do, f.Nodes = "partition", Nodes{fmt.Sprintf("0-%d", rnd.IntN(s.Nodes-1))}
	case 6:
		f.Do = "isolate"
	case 7:
		f.Do, f.OneWay = "cut", true
	}
	return f
}

const (
	mistakesAt    = 3
	mistakesEvery = 10
)

// randomMistakes returns a scenario in which durable entities are called while clocks jump, nodes start with
// the wrong store, and disks return, all beside crashes. In half of them, the store is then recovered by
// force, and its old voters return. At the end all machines lose power, and boot in any order.
func randomMistakes(seed uint64) *Scenario {
	rnd := rand.New(rand.NewPCG(seed, 0x6d697374))
	s := &Scenario{
		Name: fmt.Sprintf("random-%d", seed), Seed: seed, Nodes: 5, Profile: membership.Local, Partitions: 256, Join: JoinName,
		Workload: Workload{Entities: true, Durable: true, Rate: 10, Writes: 0.8, Keys: Keys{Count: 30}},
	}
	const second = Duration(time.Second)
	kinds := []string{"clock", "wrong-store", "new-disk"} // once each, so that at most one copy is lost for good
	for range 1 + rnd.IntN(5) {
		kinds = append(kinds, []string{"crash", "crash", "power-off", "stop", "pause", "isolate", "clock"}[rnd.IntN(7)])
	}
	for _, kind := range kinds {
		f := Fault{At: logUniform(rnd, 3*time.Second, 20*time.Second), Do: kind, Nodes: Nodes{fmt.Sprint(rnd.IntN(s.Nodes))}}
		f.For = logUniform(rnd, time.Second, 25*time.Second)
		if jump := logUniform(rnd, 24*time.Hour, 10*365*24*time.Hour); kind == "clock" && rnd.IntN(3) > 0 {
			f.Ahead = jump
		} else if kind == "clock" {
			f.Behind = jump
		}
		s.Timeline = append(s.Timeline, f)
	}
	end := 60 * second
	if rnd.IntN(2) == 0 {
		s.Timeline = append(s.Timeline, Fault{At: end, Do: "lose-majority", For: 15 * second})
		end += 25 * second
	}
	for i := range s.Nodes {
		s.Timeline = append(s.Timeline, Fault{At: end, Do: "power-off", Nodes: Nodes{fmt.Sprint(i)}, For: logUniform(rnd, time.Second, 20*time.Second)})
	}
	s.Duration = end + 25*second
	return s
}

// uniform draws a time between low and high.
func uniform(rnd *rand.Rand, low, high time.Duration) Duration {
	return Duration((low + time.Duration(rnd.Int64N(int64(high-low)))).Round(time.Millisecond))
}

// logUniform draws a time between low and high. Each order of magnitude is equally likely.
func logUniform(rnd *rand.Rand, low, high time.Duration) Duration {
	d := float64(low) * math.Pow(float64(high)/float64(low), rnd.Float64())
	return Duration(time.Duration(d).Round(time.Millisecond))
}

// NeedsEntities reports whether the scenario's workload needs the entity layer, which only the full build has.
func (s *Scenario) NeedsEntities() bool { return s.Workload.Entities || s.Workload.Shop > 0 }
