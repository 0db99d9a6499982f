package testcluster

import (
	"context"
	"fmt"
	"hash/crc32"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport"
)

// Node is the part of *node.Node that a Cluster uses.
type Node interface {
	Name() string
	Addr() netip.AddrPort
	Start(context.Context) error
	Stop(context.Context) error
	Close()
	Stopping() <-chan struct{}
	Ready() (bool, string)
	ClusterTable() *router.Table
	Members() *membership.Snapshot
}

// Host holds the values that a Cluster chooses for a new node's configuration.
type Host struct {
	Name, Cluster string
	Bind          string   // a free port
	Seeds         []string // the nodes that are running and not frozen
	Network       transport.Network
	Logger        zerolog.Logger
}

// Cluster is a set of nodes of type N, with configurations of type C. Each name is a machine with
// an address of its own. All nodes are closed when the test ends. The methods are safe for
// concurrent use.
//
// Invariant: nodes holds the nodes that Launch has started, oldest first, including stopped ones.
type Cluster[C any, N Node] struct {
	*Net
	// Setup, if not nil, is called with each new node before it starts.
	Setup func(N)

	newNode func(C) (N, error)
	config  func(Host) C

	mu        sync.Mutex
	nodes     []N
	logs      map[string]*testkit.Log
	processes uint64
}

// New returns a cluster without nodes. newNode is node.New, and config returns the default
// configuration of a node. If the test fails, it prints the end of each node's log.
func New[C any, N Node](t testing.TB, newNode func(C) (N, error), config func(Host) C) *Cluster[C, N] {
	c := &Cluster[C, N]{Net: newNet(t), newNode: newNode, config: config, logs: map[string]*testkit.Log{}}
	t.Cleanup(c.printLogs)
	return c
}

// Name returns the name of the cluster. It is unique, because on loopback another test may reuse
// the port of a stopped node.
func (c *Cluster[C, N]) Name() string {
	return fmt.Sprintf("test-%d-%08x", os.Getpid(), crc32.ChecksumIEEE([]byte(c.t.Name())))
}

// Start starts a node that joins the running ones, and waits until it is ready. After Stop or
// Crash, it restarts the node at the same address.
func (c *Cluster[C, N]) Start(name string, edits ...func(*C)) N {
	c.t.Helper()
	cfg := c.Config(name)
	for _, edit := range edits {
		edit(&cfg)
	}
	n := c.Build(cfg)
	if err := c.Launch(n); err != nil {
		c.t.Fatalf("start of %s: %v", name, err)
	}
	return n
}

// Config returns the configuration of a new node. It is the first step of Start.
func (c *Cluster[C, N]) Config(name string) C {
	h := Host{Name: name, Cluster: c.Name(), Bind: c.freePort(name), Network: c.Network(name), Logger: zerolog.New(c.Log(name))}
	for _, n := range c.Nodes() {
		h.Seeds = append(h.Seeds, n.Addr().String())
	}
	if c.sim != nil {
		c.mu.Lock()
		c.processes++
		h.Network = simhook.Network{Network: h.Network, Seed: c.processes}
		c.mu.Unlock()
	}
	return c.config(h)
}

// Build creates a node and calls Setup. It is the second step of Start.
func (c *Cluster[C, N]) Build(cfg C) N {
	c.t.Helper()
	n, err := c.newNode(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		c.resumeAll() // a frozen node cannot close
		n.Close()
	})
	if c.Setup != nil {
		c.Setup(n)
	}
	return n
}

// Launch starts a node and waits until it is ready. It is the last step of Start.
func (c *Cluster[C, N]) Launch(n N) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := n.Start(ctx); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, n)
	return nil
}

// Node returns the node that was last started under a name.
func (c *Cluster[C, N]) Node(name string) N {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range slices.Backward(c.nodes) {
		if n.Name() == name {
			return n
		}
	}
	panic("testcluster: no node " + name + " was started")
}

// Nodes returns the nodes that are running and not frozen, oldest first.
func (c *Cluster[C, N]) Nodes() []N {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n N) bool {
		select {
		case <-n.Stopping():
			return true
		default:
			return c.sim != nil && c.Machine(n.Name()).Paused()
		}
	})
}

// Stop makes a node leave gracefully, exits its process, and returns the error of its Stop.
func (c *Cluster[C, N]) Stop(name string) error {
	err := c.Node(name).Stop(context.Background())
	c.kill(name)
	return err
}

// Crash kills a node like kill -9: it does not leave, and its connections are reset.
func (c *Cluster[C, N]) Crash(name string) {
	c.kill(name)
	c.Node(name).Close()
}

// Agree waits until the given nodes, or else all of Nodes, are ready and have the same members and
// table, and no other node owns partitions.
func (c *Cluster[C, N]) Agree(nodes ...N) {
	c.t.Helper()
	if len(nodes) == 0 {
		nodes = c.Nodes()
	}
	Agree(c.t, nodes...)
}

// Agree is Cluster.Agree for callers that have only the nodes.
func Agree[N Node](t testing.TB, nodes ...N) {
	t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(2 * time.Millisecond) {
		err := disagreement(nodes)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("no agreement after %v: %v", timeout, err)
		}
	}
}

func disagreement[N Node](nodes []N) error {
	first, owners := nodes[0], 0
	members := first.Members()
	table := first.ClusterTable()
	for _, n := range nodes {
		if ready, why := n.Ready(); !ready {
			return fmt.Errorf("%s is not ready: %s", n.Name(), why)
		}
		// The digest also covers boot ids and services, which a table does not.
		if n.Members().Digest != members.Digest || n.ClusterTable().Fingerprint() != table.Fingerprint() {
			return fmt.Errorf("%s has the members %+v, %s has %+v", n.Name(), n.Members().Members, first.Name(), members.Members)
		}
		if m, _ := members.Find(n.Name()); m.State == membership.StateServing {
			owners++
		}
	}
	if table.Len() != owners {
		return fmt.Errorf("the table has %d owners, want %d; members: %v", table.Len(), owners, members.Names())
	}
	return nil
}

// Log returns the log of a node, over all its restarts.
func (c *Cluster[C, N]) Log(name string) *testkit.Log {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.logs[name] == nil {
		c.logs[name] = &testkit.Log{}
	}
	return c.logs[name]
}

func (c *Cluster[C, N]) printLogs() {
	if !c.t.Failed() {
		return
	}
	const tail = 15 // lines
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, log := range c.logs {
		if lines := slices.Collect(strings.Lines(log.String())); len(lines) > 0 {
			c.t.Logf("end of the log of %s:\n%s", name, strings.Join(lines[max(0, len(lines)-tail):], ""))
		}
	}
}
