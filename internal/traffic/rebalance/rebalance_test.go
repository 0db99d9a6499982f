package rebalance

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/router"
)

// cluster feeds random calls through meters and rounds.
type cluster struct {
	Input
	t      *testing.T
	rand   *rand.Rand
	rates  []float64 // by partition, its part of the calls
	calls  int       // per member and round
	bytes  map[uint32]int
	took   func(partition uint32, load float64) float64 // in ms; load is the owner's, relative to the mean
	burst  func(at time.Duration) uint32                // the partition that gets every third call
	limits map[string]float64                           // by member, the load above which it sheds calls
	lie    func(reports map[string]Report)
}

func newCluster(t *testing.T, size int, skew float64, edit ...func(int, *router.Member)) *cluster {
	t.Parallel()
	members := make([]router.Member, size)
	for i := range members {
		members[i].Name = fmt.Sprint("n", i)
		for _, f := range edit {
			f(i, &members[i])
		}
	}
	c := &cluster{t: t, rand: rand.New(rand.NewPCG(1, 2)), calls: 2000, took: func(uint32, float64) float64 { return 1 }}
	c.Table, _ = router.New(members, router.Params{Partitions: 4096})
	c.setKeys(t.Name(), skew)
	return c
}

func (c *cluster) setKeys(prefix string, skew float64) {
	c.rates = make([]float64, 4096)
	for i := range 100_000 {
		c.rates[c.Table.Partition(fmt.Sprint(prefix, i))] += math.Pow(float64(i+1), -skew)
	}
}

// loads returns the true loads of the members, and that of the hottest partition, relative to the mean.
func (c *cluster) loads() (loads map[string]float64, hottest float64) {
	loads, mean := map[string]float64{}, 0.0
	for _, rate := range c.rates {
		mean += rate / float64(c.Table.Len())
	}
	for p, rate := range c.rates {
		loads[c.Table.Owner(uint32(p))] += rate / mean
	}
	return loads, slices.Max(c.rates) / mean
}

func (c *cluster) measure() {
	sums, meter := slices.Clone(c.rates), NewMeter(0, Interval)
	for i := 1; i < len(sums); i++ {
		sums[i] += sums[i-1]
	}
	loads, _ := c.loads()
	for i := range c.calls * c.Table.Len() {
		index, _ := slices.BinarySearch(sums, c.rand.Float64()*sums[len(sums)-1])
		p, at := uint32(index), time.Duration(c.rand.Int64N(int64(Interval)))
		if c.burst != nil && i%3 == 0 {
			p = c.burst(at)
		}
		took := time.Duration(1e6 * c.took(p, loads[c.Table.Owner(p)]) * c.rand.ExpFloat64())
		if limit, limited := c.limits[c.Table.Owner(p)]; limited && c.rand.Float64()*loads[c.Table.Owner(p)] > limit {
			took = Shed
		}
		meter.Add(at, p, took, 1)
	}
	c.Reports = map[string]Report{}
	for _, m := range c.Table.Members() {
		r := meter.Report(c.Table, m.Name, c.Plan, c.bytes)
		if c.Reports[m.Name] = r; !r.Plausible(c.Table, m.Name) {
			c.t.Fatalf("an honest report is implausible: %+v", r)
		}
	}
	if c.lie != nil {
		c.lie(c.Reports)
	}
}

// run runs rounds, checks their limits, and returns all moves.
func (c *cluster) run(rounds int) (all router.Moves) {
	c.t.Helper()
	for range rounds {
		c.measure()
		d, history := Next(c.Input)
		next := c.Table.WithPlan(d.Plan.Router(c.Canaries, c.Percent))
		moves, _ := next.Diff(c.Table)
		bytes := 0
		for _, m := range moves {
			bytes += c.bytes[m.Partition]
		}
		_, err := placement.Set{}.Merge(placement.Record{Kind: placement.KindPlan, Service: "s", Author: "a", Plan: d.Plan})
		if err != nil || len(moves) > d.Moved || len(moves) > 4096*9/100 || bytes > maxMovedBytes || len(moves) > 0 && !d.Changed {
			c.t.Fatalf("a round moved %d partitions with %d bytes, and counted %d; its plan: %v", len(moves), bytes, d.Moved, err)
		}
		c.Table, c.Plan, c.History, all = next, d.Plan, history, append(all, moves...)
	}
	return all
}

func (c *cluster) wantBalanced() {
	c.t.Helper()
	if loads, hottest := c.loads(); slices.Max(slices.Collect(maps.Values(loads))) > max(1.2, 1.05*hottest) {
		c.t.Errorf("the loads are %.2v, and the hottest partition has %.2f; weights %v", slices.Sorted(maps.Values(loads)), hottest, c.Plan.Weights)
	}
}

func (c *cluster) wantStill(rounds int) {
	c.t.Helper()
	if moves := c.run(rounds); len(moves) > 0 {
		c.t.Errorf("%d partitions moved, first %v", len(moves), moves[0])
	}
}

func TestSkewedLoadIsBalancedAndStays(t *testing.T) {
	for _, size := range testkit.Size([]int{3, 5}, []int{3, 5, 20}) {
		for seed := range 2 {
			t.Run(fmt.Sprint(size, "/", seed), func(t *testing.T) {
				c := newCluster(t, size, 0.99)
				if seed%2 == 1 { // the queue of a saturated member delays all its calls
					c.took = func(_ uint32, load float64) float64 { return 1 / max(1.1-load, 0.01) }
				}
				c.run(5)
				c.wantBalanced()
				if len(c.Plan.Overrides) > 0 { // an imbalance near the threshold may be noticed late
					c.run(5)
					c.wantStill(15)
				}
			})
		}
	}
}

func TestUniformLoadMovesNothing(t *testing.T) {
	c := newCluster(t, 20, 0)
	for _, c.calls = range []int{0, 3, 30, 300, 3000} {
		c.wantStill(20)
	}
}

func TestBurstsMoveNothing(t *testing.T) {
	c := newCluster(t, 10, 0)
	for round := range 20 {
		c.burst = func(at time.Duration) uint32 { return uint32((time.Duration(round)*Interval + at) / (4 * time.Second)) }
		c.wantStill(1)
	}
}

func TestWeightsStopChasingAHotKey(t *testing.T) {
	c, moving := newCluster(t, 3, 0), 0
	for round := range 80 {
		c.burst = func(time.Duration) uint32 { return uint32(round / 2) }
		if len(c.run(1)) > 40 {
			moving++
		}
	}
	if moving > 25 {
		t.Errorf("%d of 80 rounds moved over 1 %% of the keys", moving)
	}
}

func TestNearlyIdleClusterMovesNothing(t *testing.T) {
	c := newCluster(t, 3, 0)
	c.calls, c.rates[0] = 40, 200_000
	c.wantStill(10)
}

func TestPlanEmptiesWhenTheSkewEnds(t *testing.T) {
	c := newCluster(t, 20, 0.99)
	c.run(5)
	c.setKeys("other", 0.99)
	c.run(8)
	c.wantBalanced()
	c.setKeys("", 0)
	c.run(20)
	if c.wantBalanced(); len(c.Plan.Overrides)+len(c.Plan.Weights) > 0 {
		t.Errorf("the plan is still %+v", c.Plan)
	}
}

func TestExpensiveKeyGetsTheLargestMemberToItself(t *testing.T) {
	c := newCluster(t, 5, 0, func(i int, m *router.Member) { m.Weight = float64(1 + i/4) })
	hot := c.Table.Owned("n0")[0]
	c.rates[hot], c.took = 2000, func(p uint32, _ float64) float64 { return max(map[uint32]float64{hot: 50}[p], 1) }
	c.run(8)
	if owned := c.Table.Owned("n4"); !slices.Equal(owned, []uint32{hot}) || c.Plan.Overrides[0].Reason != placement.ReasonHot {
		t.Errorf("n4 owns %d partitions under %+v", len(owned), c.Plan)
	}
	c.wantStill(20)
}

// An entity runs one call at a time, so alone on its member it never queues, while the other members do.
func TestIsolatedKeyDoesNotLookCheap(t *testing.T) {
	c := newCluster(t, 10, 0)
	c.rates[0] = 13_000
	c.run(6)
	c.took = func(p uint32, _ float64) float64 { return 1 + 4*float64(min(p, 1)) }
	c.wantStill(10)
}

func TestOverridesStayInTheirZone(t *testing.T) {
	c := newCluster(t, 16, 0, func(i int, m *router.Member) { m.Zone = fmt.Sprint(i % 2) })
	c.calls = 20_000
	c.Table, _ = router.New(c.Table.Members(), router.Params{Partitions: 4096, SlackPermille: 1}) // all have room
	for _, p := range c.Table.Owned("n0")[:7] {
		c.rates[p] = 200
	}
	moves := c.run(1)
	if len(moves) == 0 || slices.ContainsFunc(moves, func(m router.Move) bool { to, _ := c.Table.Member(m.To); return to.Zone != "0" }) {
		t.Errorf("the moves are %v; want some, all to even members", moves)
	}
}

func TestLargeStateStays(t *testing.T) {
	c := newCluster(t, 5, 0)
	owned := c.Table.Owned("n0")
	c.rates[owned[0]], c.rates[owned[1]], c.bytes = 50_000, 1000, map[uint32]int{}
	for _, p := range owned {
		c.bytes[p] = 1 << 20
	}
	c.bytes[owned[1]], c.bytes[owned[2]] = 50<<20, 50<<20
	if c.run(15); !slices.Equal(c.Table.Owned("n0"), owned[:3]) {
		t.Errorf("n0 owns %v; want %v", c.Table.Owned("n0"), owned[:3])
	}
}

func TestRolloutIsNotTakenForSkew(t *testing.T) {
	c := newCluster(t, 5, 0)
	c.Canaries, c.Percent = []string{"n0"}, 50
	c.Table = c.Table.WithPlan(c.Plan.Router(c.Canaries, c.Percent))
	if c.run(5); len(c.Plan.Weights) > 0 {
		t.Errorf("the plan is %+v", c.Plan)
	}
}

func TestFalseReportsDoBoundedHarm(t *testing.T) {
	for _, calls := range []float64{0, 1e8} {
		t.Run(fmt.Sprint(calls), func(t *testing.T) {
			c := newCluster(t, 4, 0)
			c.lie = func(reports map[string]Report) { reports["n0"] = Report{Rest: Usage{Calls: calls, Samples: 1e6}} }
			c.run(20)
			if c.wantStill(20); c.Table.Spread() > 2.5 {
				t.Error(c.Table)
			}
			c.lie = nil
			c.run(20)
			c.wantBalanced()
		})
	}
}

func TestImplausibleReports(t *testing.T) {
	c := newCluster(t, 2, 0)
	for _, r := range []Report{
		{Rest: Usage{Calls: math.NaN()}},
		{Rest: Usage{Calls: -1}},
		{Rest: Usage{Bytes: math.Inf(1)}},
		{LogTime: 1e3},
		{Timed: -1},
		{Shed: 2},
		{LogTimeDeviation: math.NaN()},
		{Listed: []Usage{{Partition: 1 << 30}}},
		{Listed: []Usage{{Partition: c.Table.Owned("n1")[0]}}},
	} {
		if r.Plausible(c.Table, "n0") {
			t.Errorf("%+v is plausible", r)
		}
	}
}
