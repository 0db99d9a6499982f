package sim_test

import (
	"context"
	"encoding/json"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var touch = rpc.NewMethod[struct{}, struct{}]("skewed.Touch", rpc.Inline())

// balancing is an experiment in which each node gets a mean of 100 calls per second.
type balancing struct {
	nodes, keys int
	skew        float64 // of the Zipf distribution; 0 is uniform
	settle      int     // rounds after which the load must be even
	steady      int     // further rounds, in which nothing may move
}

func TestBalancingEvensOutSkewedLoad(t *testing.T) {
	balancing{nodes: 8, keys: 10_000, skew: 0.99, settle: 5, steady: 2}.run(t, 1)
	// The other cases take minutes, and run only if BALANCING_SEED is set.
	seed, err := strconv.ParseUint(os.Getenv("BALANCING_SEED"), 10, 64)
	if err != nil {
		return
	}
	const hour = int(time.Hour / rebalance.Interval)
	for name, b := range map[string]balancing{
		"five-rounds":  {nodes: 20, keys: 100_000, skew: 0.99, settle: 5},
		"zipf-hour":    {nodes: 20, keys: 100_000, skew: 0.99, settle: 5, steady: hour},
		"uniform-hour": {nodes: 20, keys: 100_000, steady: hour},
		"200-nodes":    {nodes: 200, keys: 100_000, skew: 0.99, settle: 8},
	} {
		t.Run(name, func(t *testing.T) { b.run(t, seed) })
	}
}

func (b balancing) run(t *testing.T, seed uint64) {
	cfg := sim.Config{
		Nodes: b.nodes, Seed: seed,
		Node: func(_ int, cfg *node.Config) { cfg.Rebalance = true },
		Setup: func(_ int, n *node.Node) {
			touch.Handle(n, func(_ context.Context, none *struct{}) (*struct{}, error) { return none, nil })
		},
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		old := c.Node(0).TableOf("skewed")
		load := newSkewedLoad(b, old, seed)
		for round := range b.settle + b.steady + 1 { // round 0 only starts the measurement
			before := meshBytes(c)
			load.callUntil(t, c, time.Duration(round)*rebalance.Interval+rebalance.Interval*4/5)
			table := c.Node(0).TableOf("skewed")
			if round > b.settle && table == old {
				continue
			}
			busiest, hottest, moved := load.judge(old, table)
			records, _ := extension.Of(c.Node(0)).Placement()
			plan, _ := json.Marshal(records.All())
			t.Logf("round %d: busiest node %.3f and hottest partition %.3f times the mean; %.2f %% of the keys moved; plan %d B, traffic %d B",
				round, busiest, hottest, 100*moved, len(plan), meshBytes(c)-before)
			switch {
			case moved > 0.09 || round > b.settle && moved > 0:
				t.Errorf("round %d moved too many keys", round)
			case round == 0 && b.settle > 0 && busiest <= 1.2:
				t.Fatal("hashing alone spreads these keys well enough; try another seed")
			case round == b.settle && busiest > max(1.2, 1.05*hottest):
				t.Errorf("the load is uneven after %d rounds", round)
			}
			old = table
		}
	})
}

func meshBytes(c *sim.Cluster) (sum uint64) {
	for i := range c.Len() {
		sum += c.Member(i).Traffic().MeshBytes
	}
	return sum
}

// skewedLoad draws keys at random, and knows the true distribution, which the planner has to estimate.
type skewedLoad struct {
	rnd        *rand.Rand
	keys       []string
	cumulative []float64 // weights, by key
	weights    []float64 // by partition
}

func newSkewedLoad(b balancing, table *router.Table, seed uint64) *skewedLoad {
	l, sum := &skewedLoad{rnd: rand.New(rand.NewPCG(seed, 0)), weights: make([]float64, table.Params().Partitions)}, 0.0
	for rank := range b.keys {
		key, weight := strconv.FormatUint(l.rnd.Uint64(), 36), math.Pow(float64(rank+1), -b.skew)
		sum += weight
		l.keys, l.cumulative = append(l.keys, key), append(l.cumulative, sum)
		l.weights[table.Partition(key)] += weight
	}
	return l
}

func (l *skewedLoad) total() float64 { return l.cumulative[len(l.keys)-1] }

// callUntil makes each call at its key's owner. That is fast, and leaves the network to the planner.
func (l *skewedLoad) callUntil(t *testing.T, c *sim.Cluster, end time.Duration) {
	nodes := map[string]*node.Node{}
	for i := range c.Len() {
		nodes[c.Member(i).Name] = c.Node(i)
	}
	for ; c.Now() < end; time.Sleep(100 * time.Millisecond) {
		for range 10 * len(nodes) {
			k, _ := slices.BinarySearch(l.cumulative, l.rnd.Float64()*l.total())
			table := c.Node(0).TableOf("skewed")
			owner := nodes[table.Owner(table.Partition(l.keys[k]))]
			if _, err := touch.Call(context.Background(), owner, &struct{}{}, rpc.Key(l.keys[k])); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// judge returns two loads relative to the mean of the nodes, and the fraction of the keys that have moved.
func (l *skewedLoad) judge(old, table *router.Table) (busiestNode, hottestPartition, moved float64) {
	loads := map[string]float64{}
	for p, weight := range l.weights {
		loads[table.Owner(uint32(p))] += weight
	}
	for _, key := range l.keys {
		if p := table.Partition(key); old.Owner(p) != table.Owner(p) {
			moved++
		}
	}
	mean := l.total() / float64(table.Len())
	return slices.Max(slices.Collect(maps.Values(loads))) / mean, slices.Max(l.weights) / mean, moved / float64(len(l.keys))
}
