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

// Overlaps counts, for each pair of the event types of RandomShop, the runs in which both were under way at once.
//
// Invariant: Runs[i][j] and Runs[j][i] both count Types[i] with Types[j].
type Overlaps struct {
	Types []string `json:"types"`
	Runs  [][]int  `json:"runs"`
}

// NewOverlaps returns the counts of no runs.
func NewOverlaps() *Overlaps {
	o := &Overlaps{Types: slices.Concat(shopFaults(), shopEvents())}
	for range o.Types {
		o.Runs = append(o.Runs, make([]int, len(o.Types)))
	}
	return o
}

// Add counts the events of a run.
func (o *Overlaps) Add(events []FaultRecord) {
	for _, a := range events {
		for _, b := range events {
			i := slices.Index(o.Types, a.Do)
			j := slices.Index(o.Types, b.Do)
			if i >= 0 && j >= 0 && i != j && a.AtS < b.UntilS && b.AtS < a.UntilS {
				o.Runs[i][j]++
			}
		}
	}
}

// String says how many pairs have overlapped, and names the rarest.
func (o *Overlaps) String() string {
	var pairs, seen int
	rarest := [2]int{0, 1}
	for j := range o.Types {
		for i := range j {
			pairs++
			seen += min(o.Runs[i][j], 1)
			if o.Runs[i][j] < o.Runs[rarest[0]][rarest[1]] {
				rarest = [2]int{i, j}
			}
		}
	}
	return fmt.Sprintf("%d of %d pairs of the shop's event types have overlapped; the rarest, %s with %s, in %d runs",
		seen, pairs, o.Types[rarest[0]], o.Types[rarest[1]], o.Runs[rarest[0]][rarest[1]])
}
