package runner

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/sim/shop"
)

const (
	// handlerTime is how long a handler of the shop occupies its node's only core. It makes a spike an overload.
	handlerTime = 15 * time.Millisecond
	// readyTimeout is how long a deploy waits for a node before it goes on.
	readyTimeout = 30 * time.Second
)

// shopCluster runs the shop on simulated nodes. It implements shop.Cluster.
type shopCluster struct {
	*shop.Shop
	run *run

	mu       sync.Mutex
	releases map[int]shop.Release // what each serving node runs from its next start on
}

func newShopCluster(r *run) *shopCluster {
	first := shop.Release{Number: 1, Schema: 1}
	c := &shopCluster{run: r, releases: map[int]shop.Release{}}
	for i := range r.scenario.Nodes {
		c.releases[i] = first
	}
	c.Shop = shop.New(shop.Config{
		Cluster: c, Seed: r.scenario.Seed, Rate: r.scenario.Workload.Shop, Release: first,
		Check: r.check.check, Done: r.work.recordRequest,
	})
	return c
}

func (c *shopCluster) releaseOf(i int) shop.Release {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.releases[i]
}

func (c *shopCluster) install(i int, release shop.Release) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.releases[i] = release
}

func (c *shopCluster) serve(i int, n *node.Node) {
	if c.run.isClient(i) {
		return
	}
	s, err := builtin.Open(n, builtin.Config{Dir: "data/store"})
	if err == nil {
		err = n.SetPolicy(shop.Policy())
	}
	if err != nil {
		panic(err) // fails this start
	}
	core := make(chan struct{}, 1)
	compute := func() {
		core <- struct{}{}
		time.Sleep(handlerTime)
		<-core
	}
	app := shop.App{Release: c.releaseOf(i), Compute: compute, Perform: c.Perform}
	app.Serve(n, entity.NewHost(n, entity.WithStore(s), entity.RememberStore("data/store-id")))
}

// begin starts an operation or a load. It may restart or overload any node, so all count as faulty meanwhile.
func (c *shopCluster) begin(ctx context.Context, ev *scenario.Event, record int) {
	r := c.run
	nodes := c.servers()
	r.truth.begin(nodes, true, false, time.Now())
	r.faultTasks.Go(func() {
		c.Do(ctx, ev.Fault)
		r.trace.note("over", ev.Do, "")
		r.truth.end(nodes, false, time.Now())
		r.mu.Lock()
		defer r.mu.Unlock()
		r.faults[record].UntilS = r.now().Seconds()
	})
}

func (c *shopCluster) servers() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.releases)), func(i int) bool { return i >= c.run.cluster.Len() })
}

func (c *shopCluster) Servers() []string { return scenario.NodeNames(c.servers()) }

func (c *shopCluster) Gateway(pick int) *node.Node {
	r := c.run
	i := pick % r.cluster.Len()
	n := r.cluster.Node(i)
	if ready, _ := r.control.Ready(i); ready && n != nil {
		return n
	}
	return r.cluster.Node(r.scenario.Nodes) // the first client, which no fault stops
}

func (c *shopCluster) Dial(ctx context.Context, pick int) (*client.Client, error) {
	return c.run.cluster.Client(ctx, pick%c.run.scenario.Nodes)
}

func (c *shopCluster) Deploy(ctx context.Context, name string, release shop.Release) {
	i, _ := c.run.index(name)
	c.install(i, release)
	c.stop(&scenario.Event{Do: "stop", Nodes: []int{i}, Until: c.run.now()})
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	_ = c.run.cluster.AwaitReady(ctx, i) // A fault may keep it down.
}

func (c *shopCluster) Add(release shop.Release) (name string, remove func()) {
	i := c.run.cluster.Len()
	c.install(i, release)
	c.run.injector.Apply(&scenario.Event{Do: "add"})
	return c.run.cluster.Member(i).Name, func() {
		c.stop(&scenario.Event{Do: "stop", Nodes: []int{i}})
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.releases, i)
	}
}

// stop stops a node gracefully, and starts it again at once unless ev is permanent.
func (c *shopCluster) stop(ev *scenario.Event) {
	c.run.truth.begin(ev.Nodes, true, true, time.Now())
	c.run.injector.Apply(ev)()
	c.run.truth.end(ev.Nodes, true, time.Now())
}
