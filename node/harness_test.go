package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/simnet"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, waitTimeout)) }

// waitTimeout is how long a test waits for an expected event.
const waitTimeout = 20 * time.Second

type (
	job struct {
		Key  string
		Do   string // the action of the harness that the handler takes; empty: none
		Data []byte
	}
	report struct {
		Node      string
		Keyed     bool
		Partition uint32
		Data      []byte
	}
	// workFunc is what a handler of the harness does in addition.
	workFunc func(ctx context.Context, n *Node, req *job) (*report, error)
)

var (
	work = rpc.NewMethod[job, report]("lab.Work")
	safe = rpc.NewMethod[job, report]("lab.Safe", rpc.Idempotent())
)

// harness is a test cluster whose nodes serve work and safe. Inside testcluster.Run it is
// simulated, otherwise it runs on loopback.
type harness struct {
	*testcluster.Cluster[Config, *Node]
	t    testing.TB
	name string // of the cluster
	do   map[string]workFunc
	edit func(*Config) // changes the configuration of nodes to come
	// silence makes nodes go past peers that stay silent for the default of Limits.ProbeTimeout.
	// Otherwise they wait, because on a busy machine they would skip a live owner.
	silence bool

	mu    sync.Mutex
	nodes []*Node             // the seeds of later nodes, unless they have stopped
	runs  map[string][]string // by key: the nodes that executed it
}

func newHarness(t testing.TB) *harness {
	l := &harness{t: t, do: make(map[string]workFunc), runs: make(map[string][]string)}
	l.Cluster = testcluster.New(t, New, l.defaults)
	l.name = l.Name()
	l.Setup = func(n *Node) {
		for _, m := range []rpc.Method[job, report]{work, safe} {
			m.Handle(n, func(ctx context.Context, req *job) (*report, error) { return l.serve(ctx, n, req) })
		}
	}
	return l
}

func (l *harness) defaults(h testcluster.Host) Config {
	cfg := Config{
		Name: h.Name, Cluster: l.name, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger,
		Profile: membership.Local, Table: router.Params{Partitions: 1 << 8}, Insecure: true,
	}
	if !l.silence {
		cfg.Limits.ProbeTimeout = waitTimeout
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range l.nodes {
		if addr := n.Addr().String(); !coreOf(n).router.Stopping() && !slices.Contains(cfg.Seeds, addr) {
			cfg.Seeds = append(cfg.Seeds, addr)
		}
	}
	if l.edit != nil {
		l.edit(&cfg)
	}
	return cfg
}

func (l *harness) config(name string) Config { return l.Config(name) }

// addr returns an address with a fixed port on a simulated machine.
func (l *harness) addr(machine string) string {
	return netip.AddrPortFrom(l.Machine(machine).Addr(), 7101).String()
}

// slowLinks sets the latency of all links. Callers in a closed loop then make fewer calls per
// second of virtual time, and more calls are in flight during a change.
func (l *harness) slowLinks(latency time.Duration) {
	l.Shape("", "", func(link *testcluster.Link) { link.Latency = simnet.Constant(latency) })
}

// log is the log of a node, over all its restarts.
func (l *harness) log(name string) *logs { return (*logs)(l.Log(name)) }

func (l *harness) build(cfg Config) *Node { return l.Build(cfg) }

func (l *harness) serve(ctx context.Context, n *Node, req *job) (*report, error) {
	l.mu.Lock()
	l.runs[req.Key] = append(l.runs[req.Key], n.Name())
	l.mu.Unlock()
	if act := l.do[req.Do]; act != nil {
		return act(ctx, n, req)
	}
	info, _ := rpc.InfoFrom(ctx)
	return &report{Node: n.Name(), Keyed: info.Keyed, Partition: info.Partition, Data: req.Data}, nil
}

// executed returns the nodes that have executed a key so far, in order.
func (l *harness) executed(key string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]string(nil), l.runs[key]...)
}

// launch starts a node and adds it to those that later ones join by.
func (l *harness) launch(cfg Config) *Node {
	l.t.Helper()
	n := l.build(cfg)
	if err := l.Launch(n); err != nil {
		l.t.Fatalf("node %s: %v", cfg.Name, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes = append(l.nodes, n)
	return n
}

func (l *harness) start(name string) *Node { return l.launch(l.config(name)) }

// cluster starts nodes of these names and waits until they agree.
func (l *harness) cluster(names ...string) []*Node {
	l.t.Helper()
	nodes := make([]*Node, len(names))
	for i, name := range names {
		nodes[i] = l.start(name)
	}
	agree(l.t, nodes...)
	return nodes
}

// agree waits until exactly these nodes own partitions, and each knows all services that the others
// have registered. Tests that register further services later call it again.
func agree(t testing.TB, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		testkit.EventuallyNoError(t, waitTimeout, n.Name()+" announces its services", func() error {
			services := member.NewServices(coreOf(n).announcer.Services()...)
			if m, _ := n.Members().Find(n.Name()); m.Services != services || m.State != membership.StateServing {
				return fmt.Errorf("it lists itself as %+v", m)
			}
			return nil
		})
	}
	testcluster.Agree(t, nodes...)
}

// await waits until a channel is closed or has a value.
func await[T any](t testing.TB, what string, ch <-chan T) T {
	t.Helper()
	return testkit.Await(t, waitTimeout, what, ch)
}

// wantCode fails unless err is an *rpc.Error with that code.
func wantCode(t testing.TB, err error, want rpc.Code) *rpc.Error {
	t.Helper()
	var e *rpc.Error
	if !errors.As(err, &e) || e.Code != want {
		t.Fatalf("error is %T %v, want an *rpc.Error with code %v", err, err, want)
	}
	return e
}

// keysOf returns so many keys that owner owns by n's table.
func keysOf(n *Node, owner string, count int) (keys []string) {
	for i := 0; len(keys) < count; i++ {
		key := fmt.Sprintf("key-%d", i)
		if _, name := n.ClusterTable().Lookup(key); name == owner {
			keys = append(keys, key)
		}
	}
	return keys
}

func coreOf(n *Node) *core { return n.core.(*core) }
