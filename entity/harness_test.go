package entity_test

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

const patience = 20 * time.Second

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, patience)) }

// Account is the state of the tests' entities.
type Account struct {
	Balance int
	Log     map[string]int
}

// lab has a kind of its own for each test, with methods that do what the test says.
type lab struct {
	*testcluster.Cluster[node.Config, *node.Node]

	t          testing.TB
	kind       entity.Kind[Account]
	add        entity.Method[Account, int, Account]
	do         entity.Method[Account, string, string]
	acts       map[string]func(ctx *entity.Context, n *node.Node, a *Account) (string, error)
	store      entity.Store
	pause      time.Duration // that an Add takes
	partitions uint32
	extra      func(*node.Node)      // registers more
	log        testkit.Log           // of all nodes
	client     rpc.ClientInterceptor // of each node; may be nil
	nodes      []*node.Node
	host       *entity.Host // of the latest node
	hosts      sync.Map     // name of the node → weak.Pointer[entity.Host]
}

func newLab(t testing.TB, opts ...entity.Option) *lab {
	l := &lab{t: t, partitions: 1 << 10, kind: entity.New[Account]("account", opts...), acts: map[string]func(*entity.Context, *node.Node, *Account) (string, error){}}
	l.Cluster = testcluster.New(t, node.New, l.defaults)
	l.Setup = func(n *node.Node) {
		l.host = l.serve(n)
		if l.extra != nil {
			l.extra(n)
		}
	}
	l.add = entity.NewMethod[int, Account](l.kind, "Add")
	l.do = entity.NewMethod[string, string](l.kind, "Do")
	return l
}

// serve registers the lab's methods with a node.
func (l *lab) serve(n *node.Node) *entity.Host {
	h := entity.NewHost(n)
	l.hosts.Store(n.Name(), weak.Make(h)) // weak, or ended nodes would stay in memory
	if l.store != nil {
		l.kind.Store(h, l.store)
	}
	l.add.Handle(h, func(ctx *entity.Context, a *Account, amount *int) (*Account, error) {
		before := a.Balance
		if l.pause > 0 {
			<-time.After(l.pause)
		}
		a.Balance = before + *amount
		if a.Log == nil {
			a.Log = map[string]int{}
		}
		a.Log[fmt.Sprint(a.Balance%7)]++
		return a, nil
	})
	l.do.Handle(h, func(ctx *entity.Context, a *Account, what *string) (*string, error) {
		answer, err := l.acts[*what](ctx, n, a)
		return &answer, err
	})
	return h
}

func (l *lab) defaults(h testcluster.Host) node.Config {
	cfg := node.Config{
		Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network,
		Logger: h.Logger.Output(io.MultiWriter(&l.log, l.Log(h.Name))), Profile: membership.Local,
		Limits: node.Limits{ProbeTimeout: patience}, Table: router.Params{Partitions: l.partitions},
	}
	if l.client != nil {
		cfg.Interceptors.Client = []rpc.ClientInterceptor{l.client}
	}
	return cfg
}

// config returns the configuration of a node that joins the others.
func (l *lab) config(name string) node.Config { return l.Config(name) }

// start starts a node that serves the lab's methods.
func (l *lab) start(name string) *node.Node {
	l.t.Helper()
	n := l.Start(name)
	l.nodes = append(l.nodes, n)
	return n
}

func (l *lab) adds(n *node.Node, key string, amount int) int {
	l.t.Helper()
	a, err := l.add.Call(l.t.Context(), n, key, &amount)
	if err != nil {
		l.t.Fatal(err)
	}
	return a.Balance
}

func activeKeys(t testing.TB, l *lab, n *node.Node) (keys []string) {
	for key, err := range l.kind.Keys(t.Context(), n) {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}
