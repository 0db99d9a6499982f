package entity_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

const timeout = 20 * time.Second

func TestMain(m *testing.M) {
	// These tests are CPU-bound, and each leak check scans the whole heap, so more parallelism only
	// adds work. The command line overrides this.
	_ = flag.Set("test.parallel", "3")
	os.Exit(testkit.Run(m, timeout))
}

// Account is the state of the tests' entities.
type Account struct {
	Balance int
	Log     map[string]int
}

// harness is a test cluster that serves a kind of its own. Do runs the action named in its request.
type harness struct {
	*testcluster.Cluster[node.Config, *node.Node]

	t          testing.TB
	kind       entity.Kind[Account]
	add        entity.Method[Account, int, Account]
	do         entity.Method[Account, string, string]
	actions    map[string]func(ctx *entity.Context, n *node.Node, a *Account) (string, error)
	store      store.Store       // nil unless the kind is durable
	faults     *faultstore.Store // the store of newDurableHarness
	pause      time.Duration     // duration of an Add
	retention  time.Duration     // 0: the default
	partitions uint32
	profile    membership.Profile
	hostOpts   []entity.HostOption
	extra      func(*node.Node)      // registers additional handlers
	log        testkit.Log           // of all nodes
	client     rpc.ClientInterceptor // of each node; may be nil
	nodes      []*node.Node
	host       *entity.Host // of the latest node
	events     entity.Events[any]
	say        entity.StreamingMethod[Account, struct{}, string, string]
	balance    entity.Query[Account, struct{}, int]
}

// newHarness returns a harness whose kind is in memory.
func newHarness(t testing.TB, opts ...entity.Option) *harness {
	return harnessWith(t, append(opts, entity.InMemory()))
}

func harnessWith(t testing.TB, opts []entity.Option) *harness {
	h := &harness{t: t, partitions: 1 << 10, profile: membership.Local, kind: entity.New[Account]("account", opts...), actions: map[string]func(*entity.Context, *node.Node, *Account) (string, error){}}
	h.Cluster = testcluster.New(t, node.New, h.defaults)
	h.Setup = func(n *node.Node) {
		h.host = h.serve(n)
		if h.extra != nil {
			h.extra(n)
		}
	}
	h.add = entity.NewMethod[int, Account](h.kind, "Add")
	h.do = entity.NewMethod[string, string](h.kind, "Do")
	h.say = entity.NewStreamingMethod[struct{}, string, string](h.kind, "Say")
	h.balance = entity.NewQuery[struct{}, int](h.kind, "Balance")
	h.events = entity.NewEvents[any](h.kind)
	h.actions["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(a.Balance), nil }
	return h
}

// newDurableHarness returns a harness whose kind is durable. All nodes share one store.
func newDurableHarness(t testing.TB, opts ...entity.Option) *harness {
	h := harnessWith(t, opts)
	h.faults = faultstore.New(store.NewMemory(), 1)
	h.store = h.faults
	return h
}

// forBothKinds runs a test in virtual time, with an in-memory kind and with a durable one.
func forBothKinds(t *testing.T, test func(t *testing.T, h *harness), opts ...entity.Option) {
	for name, create := range map[string]func(testing.TB, ...entity.Option) *harness{"in memory": newHarness, "durable": newDurableHarness} {
		t.Run(name, func(t *testing.T) { testcluster.Run(t, func(t *testing.T) { test(t, create(t, opts...)) }) })
	}
}

// serve registers the harness's methods with a node.
func (h *harness) serve(n *node.Node) *entity.Host {
	var opts []entity.HostOption
	if h.store != nil {
		opts = append(opts, entity.WithStore(h.store))
	}
	if h.retention > 0 {
		opts = append(opts, entity.Retention(h.retention))
	}
	host := entity.NewHost(n, append(opts, h.hostOpts...)...)
	h.balance.Handle(host, func(_ *entity.Context, a *Account, _ *struct{}) (*int, error) { return &a.Balance, nil })
	h.add.Handle(host, func(ctx *entity.Context, a *Account, amount *int) (*Account, error) {
		before := a.Balance
		if h.pause > 0 {
			<-time.After(h.pause)
		}
		a.Balance = before + *amount
		if a.Log == nil {
			a.Log = map[string]int{}
		}
		a.Log[fmt.Sprint(a.Balance%7)]++
		return a, nil
	})
	h.do.Handle(host, func(ctx *entity.Context, a *Account, what *string) (*string, error) {
		answer, err := h.actions[*what](ctx, n, a)
		return &answer, err
	})
	return host
}

func (h *harness) defaults(host testcluster.Host) node.Config {
	cfg := node.Config{
		Name: host.Name, Cluster: host.Cluster, Bind: host.Bind, Seeds: host.Seeds, Network: host.Network,
		Logger: host.Logger.Output(io.MultiWriter(&h.log, h.Log(host.Name))), Profile: h.profile,
		Limits: node.Limits{ProbeTimeout: timeout}, Table: router.Params{Partitions: h.partitions},
	}
	if h.client != nil {
		cfg.Interceptors.Client = []rpc.ClientInterceptor{h.client}
	}
	return cfg
}

// start starts a node that serves the harness's methods.
func (h *harness) start(name string) *node.Node {
	h.t.Helper()
	n := h.Start(name)
	h.nodes = append(h.nodes, n)
	return n
}

func (h *harness) deposit(n *node.Node, key string, amount int) int {
	h.t.Helper()
	a, err := h.add.Call(h.t.Context(), n, key, &amount)
	if err != nil {
		h.t.Fatal(err)
	}
	return a.Balance
}

func (h *harness) publish(ctx *entity.Context, event any) error { return h.events.Publish(ctx, &event) }

func isFailover(ctx context.Context) bool {
	info, _ := rpc.InfoFrom(ctx)
	return info.Failover
}

// metric returns the value of meshnode_entities, followed by suffix, for the harness's kind.
func metric(n *node.Node, suffix string) (value int) {
	if n == nil { // it is down
		return 0
	}
	var text strings.Builder
	_ = n.WriteMetrics(&text)
	_, rest, _ := strings.Cut(text.String(), "meshnode_entities"+suffix+`{kind="account"} `)
	if _, err := fmt.Sscan(rest, &value); err != nil {
		panic(err)
	}
	return value
}
