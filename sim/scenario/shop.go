package scenario

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/sim/simnet"
)

// shopFaults are the faults that RandomShop draws.
func shopFaults() []string {
	return []string{"crash", "power-off", "pause", "partition", "link", "clock", "slow-disk"}
}

// shopEvents are the operations and the load that package shop performs.
func shopEvents() []string {
	return []string{"deploy", "migrate", "canary", "abort", "balance", "scale", "backup", "restore", "import", "pause-kind", "spike", "fan-out"}
}

// IsShopEvent reports whether a value of Fault.Do is an operation or a load that needs Workload.Shop.
func IsShopEvent(do string) bool { return slices.Contains(shopEvents(), do) }

// checkShopEvent checks an entry of the timeline against what the shop's audit assumes.
func (s *Scenario) checkShopEvent(i int) error {
	f := &s.Timeline[i]
	kind := faultKinds()[f.Do]
	isRepeated := f.Times > 1 || slices.ContainsFunc(s.Timeline[:i], func(earlier Fault) bool { return earlier.Do == f.Do })
	switch {
	case s.Workload.Shop == 0 && IsShopEvent(f.Do):
		return fmt.Errorf("%s needs workload.shop", f.Do)
	case s.Workload.Shop == 0:
		return nil
	case f.Do == "add" || f.Do == "rollout":
		return errors.New("with workload.shop, use scale instead of add, and canary instead of rollout")
	case kind.lasting && f.For == 0:
		return errors.New("for: required, because the shop must recover")
	case IsShopEvent(f.Do) && (len(f.Nodes) > 0 || f.Each > 0):
		return fmt.Errorf("%s chooses its own nodes; want neither nodes nor each", f.Do)
	case IsShopEvent(f.Do) && isRepeated:
		return fmt.Errorf("want %s at most once", f.Do)
	}
	return nil
}

const (
	shopAt    = 9
	shopEvery = 10
)

// RandomShop generates a scenario in which faults, operations and load overlap while the shop is open. It has at most
// one event of each type.
func RandomShop(seed uint64) *Scenario {
	rnd := rand.New(rand.NewPCG(seed, 0x73686f70))
	s := &Scenario{
		Name: fmt.Sprintf("shop-%d", seed), Seed: seed, Nodes: 3 + rnd.IntN(2), Partitions: 1024, Rebalance: true,
		Duration: Duration(20 * time.Second),
		Workload: Workload{Shop: 10, Clients: 1},
	}
	types := slices.Concat(shopFaults(), shopEvents())
	for _, i := range rnd.Perm(len(types))[:5+rnd.IntN(5)] {
		f := Fault{
			At:  Duration(3*time.Second + time.Duration(rnd.IntN(12_000))*time.Millisecond),
			Do:  types[i],
			For: logUniform(rnd, 2*time.Second, 20*time.Second),
		}
		if !IsShopEvent(f.Do) {
			s.aimFault(rnd, &f)
		}
		s.Timeline = append(s.Timeline, f)
	}
	slices.SortStableFunc(s.Timeline, func(a, b Fault) int { return int(a.At - b.At) })
	return s
}

// aimFault chooses the node and the strength of a fault.
func (s *Scenario) aimFault(rnd *rand.Rand, f *Fault) {
	victim := rnd.IntN(s.Nodes)
	f.Nodes = Nodes{fmt.Sprint(victim)}
	switch f.Do {
	case "partition":
		f.OneWay = rnd.IntN(4) == 0
		if rnd.IntN(3) == 0 {
			f.To = Nodes{fmt.Sprint((victim + 1) % s.Nodes)}
		}
	case "link":
		f.Link.Latency = simnet.Constant(logUniform(rnd, 10*time.Millisecond, 400*time.Millisecond).D())
	case "slow-disk":
		f.Work = logUniform(rnd, 20*time.Millisecond, 2*time.Second)
		if rnd.IntN(2) == 0 {
			f.Nodes = Nodes{"all"}
		}
	case "clock":
		f.Ahead = logUniform(rnd, time.Second, 1000*time.Hour)
		if rnd.IntN(2) == 0 {
			f.Ahead, f.Behind = 0, f.Ahead
		}
	}
}
