package scenario

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// Random calls randomEntities if the seed is a multiple of entitiesEvery.
const entitiesEvery = 4

// randomEntities returns a scenario in which entities are called while nodes join and leave. Each
// join or leave coincides with a fault. Once the faults are over, the initial nodes restart one by
// one. One scenario in eight has no faults, and no call may fail in it.
func randomEntities(seed uint64) *Scenario {
	rnd := rand.New(rand.NewPCG(seed, 0x656e7469))
	s := &Scenario{
		Name: fmt.Sprintf("random-%d", seed), Seed: seed, Nodes: 3 + rnd.IntN(3), Profile: membership.Local, Partitions: 256,
		Link:     Link{Latency: sim.Uniform(200*time.Microsecond, logUniform(rnd, time.Millisecond, 15*time.Millisecond).D())},
		Workload: Workload{Entities: true, Rate: 30, Writes: 0.7, Keys: Keys{Count: 200}, Work: sim.Uniform(0, 20*time.Millisecond)},
	}
	if rnd.IntN(4) == 0 {
		s.Profile = membership.LAN
	}
	if rnd.IntN(2) == 0 { // most entities then have no write during a fault, so no conflict masks their loss
		s.Workload.Keys.Distribution = "zipf"
	}
	faultless, changes := rnd.IntN(8) == 0, 2+rnd.IntN(4)
	leavers := rnd.Perm(s.Nodes)[2:] // two nodes stay, so that the state has somewhere to go
	at, over := Duration(2*time.Second), Duration(0)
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
		f.Do, f.Link = "link", Link{Loss: float64(1+rnd.IntN(5)) / 10, Duplicate: 0.05, Reorder: 0.3, Jitter: Duration(80 * time.Millisecond)}
	case 4:
		f.Do, f.Link = "link", Link{Bandwidth: 2000 << rnd.IntN(5), Latency: sim.Constant(logUniform(rnd, 10*time.Millisecond, 300*time.Millisecond).D())}
	case 5:
		f.Do, f.Nodes = "partition", Nodes{fmt.Sprintf("0-%d", rnd.IntN(s.Nodes-1))}
	case 6:
		f.Do = "isolate"
	case 7:
		f.Do, f.OneWay = "cut", true
	}
	return f
}

// logUniform draws a time between low and high. Each order of magnitude is equally likely.
func logUniform(rnd *rand.Rand, low, high time.Duration) Duration {
	d := float64(low) * math.Pow(float64(high)/float64(low), rnd.Float64())
	return Duration(time.Duration(d).Round(time.Millisecond))
}
