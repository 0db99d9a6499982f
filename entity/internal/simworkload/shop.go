package simworkload

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/shop"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/sim/runner"
	"github.com/meshnode/meshnode/sim/scenario"
)

const (
	// handlerTime is how long a handler of the shop occupies its node's only core. It makes a spike an overload.
	handlerTime = 15 * time.Millisecond
	// readyTimeout is how long a deploy waits for a node before it goes on.
	readyTimeout = 30 * time.Second
)

// shopCluster runs the shop on simulated nodes. It implements shop.Cluster and runner.Entities.
type shopCluster struct {
	runner.NopEntities
	shop *shop.Shop
	env  *runner.Env

	mu       sync.Mutex
	releases map[int]shop.Release // what each serving node runs from its next start on
}

func newShopCluster(env *runner.Env) *shopCluster {
	first := shop.Release{Number: 1, Schema: 1}
	c := &shopCluster{env: env, releases: map[int]shop.Release{}}
	for i := range env.Scenario().Nodes {
		c.releases[i] = first
	}
	c.shop = shop.New(shop.Config{
		Cluster: c, Seed: env.Scenario().Seed, Rate: env.Scenario().Workload.Shop, Release: first,
		Check: env.Check, Done: env.RecordRequest,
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

func (c *shopCluster) Serve(i int, n *node.Node) {
	if c.env.IsClient(i) {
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
	app := shop.App{Release: c.releaseOf(i), Compute: compute, Perform: c.shop.Perform}
	app.Serve(n, entity.NewHost(n, entity.WithStore(s), entity.RememberStore("data/store-id")))
}

func (c *shopCluster) AppVersion(i int) string { return c.releaseOf(i).Version() }

func (c *shopCluster) Prepare(ctx context.Context) {
	operator{c.env}.initStore()
	c.shop.Open(ctx)
}

// BeginOperation counts all nodes as faulty meanwhile, because an operation or a load may restart or overload any.
func (c *shopCluster) BeginOperation(ev *scenario.Event) func(context.Context) {
	end := c.env.MarkFaulty(c.servers(), false)
	return func(ctx context.Context) {
		defer end()
		c.shop.Do(ctx, ev.Fault)
	}
}

func (c *shopCluster) AfterFaults(ctx context.Context) { c.shop.Audit(ctx) }

func (c *shopCluster) AfterCalls(ctx context.Context) { operator{c.env}.compareReplicas(ctx) }

func (c *shopCluster) Invariants() []scenario.CheckCount { return shop.Invariants() }

func (c *shopCluster) servers() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.releases)), func(i int) bool { return i >= c.env.Cluster().Len() })
}

func (c *shopCluster) Servers() []string { return scenario.NodeNames(c.servers()) }

func (c *shopCluster) Gateway(pick int) *node.Node {
	cluster := c.env.Cluster()
	i := pick % cluster.Len()
	if n := cluster.Node(i); n != nil && c.env.IsReady(i) {
		return n
	}
	return cluster.Node(c.env.Scenario().Nodes) // the first client, which no fault stops
}

func (c *shopCluster) Dial(ctx context.Context, pick int) (*client.Client, error) {
	return c.env.Cluster().Client(ctx, pick%c.env.Scenario().Nodes)
}

func (c *shopCluster) Deploy(ctx context.Context, name string, release shop.Release) {
	i, _ := c.env.Index(name)
	c.install(i, release)
	c.stop(&scenario.Event{Do: "stop", Nodes: []int{i}, Until: c.env.Now()})
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	_ = c.env.Cluster().AwaitReady(ctx, i) // A fault may keep it down.
}

func (c *shopCluster) Add(release shop.Release) (name string, remove func()) {
	i := c.env.Cluster().Len()
	c.install(i, release)
	c.env.Inject(&scenario.Event{Do: "add"})
	return c.env.Cluster().Member(i).Name, func() {
		c.stop(&scenario.Event{Do: "stop", Nodes: []int{i}})
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.releases, i)
	}
}

// stop stops a node gracefully, and starts it again at once unless ev is permanent.
func (c *shopCluster) stop(ev *scenario.Event) {
	defer c.env.MarkFaulty(ev.Nodes, true)()
	c.env.Inject(ev)()
}
