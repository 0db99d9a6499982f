// Package testsim has the simulated networks and calls that the tests of both modules use.
package testsim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// Table has fewer partitions than the default, so that tables are cheap to compute.
var Table = router.Params{Partitions: 1 << 8}

// These methods reply whether they ran on a fallback owner.
var (
	PlainCall      = rpc.NewMethod[struct{}, bool]("plain.IsTakeover")
	IdempotentCall = rpc.NewMethod[struct{}, bool]("plain.Read", rpc.Idempotent())
	HandoffCall    = rpc.NewMethod[struct{}, bool]("kept.IsTakeover")
)

// ServeMeshCalls is a sim.Config.Setup.
func ServeMeshCalls(_ int, n *node.Node) {
	isTakeover := func(ctx context.Context, _ *struct{}) (*bool, error) {
		info, _ := rpc.InfoFrom(ctx)
		return &info.Failover, nil
	}
	PlainCall.Handle(n, isTakeover)
	IdempotentCall.Handle(n, isTakeover)
	HandoffCall.Handle(n, isTakeover)
	err := n.OnHandoff("kept", node.Handoff{
		Export: func(uint32, io.Writer) error { return nil },
		Import: func(*node.Arrival) error { return nil },
	})
	if err != nil {
		panic(err)
	}
}

// Distance describes a network on which the first node, or every node, is far from all others.
type Distance struct {
	RoundTrip time.Duration
	All       bool
}

// ForEachDistance runs a subtest for each of four networks.
func ForEachDistance(t *testing.T, test func(*testing.T, Distance)) {
	for _, roundTrip := range []time.Duration{110 * time.Millisecond, 300 * time.Millisecond} {
		for _, all := range []bool{false, true} {
			d := Distance{roundTrip, all}
			t.Run(fmt.Sprintf("%v,all=%v", roundTrip, all), func(t *testing.T) { test(t, d) })
		}
	}
}

// Apply gives the links the round trip, with a jitter of a fifth.
func (d Distance) Apply(c *sim.Cluster) {
	slow := func(l *sim.Link) { l.Latency = sim.Uniform(d.RoundTrip*4/10, d.RoundTrip*6/10) }
	if d.All {
		c.Change(nil, nil, slow)
		return
	}
	c.Change([]int{0}, nil, slow)
	c.Change(nil, []int{0}, slow)
}

// fromTheStart returns a configuration whose nodes have never seen a faster network.
func (d Distance) fromTheStart(cfg sim.Config) sim.Config {
	cfg.Link = sim.Link{Latency: sim.Uniform(d.RoundTrip*4/10, d.RoundTrip*6/10)}
	return cfg
}

// Start makes the network distant before the test's calls. A single distant node restarts, so that nobody has
// measured it, and it has measured nobody.
func (d Distance) Start(t *testing.T, c *sim.Cluster) {
	if d.All {
		return
	}
	if err := c.Stop(0); err != nil {
		t.Fatal(err)
	}
	c.MustConverge(t, time.Minute)
	d.Apply(c)
	if err := errors.Join(c.Boot(0), c.AwaitReady(t.Context(), 0)); err != nil {
		t.Fatal(err)
	}
	c.MustConverge(t, time.Minute)
}

// Config returns a cluster that serves the calls of ServeMeshCalls.
func (d Distance) Config(nodes int) sim.Config {
	cfg := sim.Config{Nodes: nodes, Table: Table, Setup: ServeMeshCalls}
	if d.All {
		return d.fromTheStart(cfg)
	}
	return cfg
}

// CallSteadily starts 50 calls a second, from all running nodes in turn, and reports the first few that fail.
func CallSteadily(t *testing.T, c *sim.Cluster, duration time.Duration, call func(n *node.Node, i int) error) {
	const gap = 20 * time.Millisecond
	var calls sync.WaitGroup
	var failed atomic.Int64
	for i := range int(duration / gap) {
		if n := c.Node(i % c.Len()); n != nil {
			calls.Go(func() {
				if err := call(n, i); err != nil && failed.Add(1) <= 3 {
					t.Errorf("call %d from %s: %v", i, n.Name(), err)
				}
			})
		}
		time.Sleep(gap)
	}
	calls.Wait()
	if failed.Load() > 0 {
		t.Errorf("%d of %d calls failed", failed.Load(), duration/gap)
	}
}

// ErrTakeover is an error of CallOwner.
var ErrTakeover = errors.New("it ran on a fallback owner")

// CallOwner calls the key with the number i, and fails unless its owner has served the call.
func CallOwner(ctx context.Context, m rpc.Method[struct{}, bool], c rpc.Caller, i int) error {
	takeover, err := m.Call(ctx, c, &struct{}{}, rpc.Key(fmt.Sprint("key-", i)))
	if err == nil && *takeover {
		return ErrTakeover
	}
	return err
}

// SumOfCounter adds up a counter of the running nodes.
func SumOfCounter(c *sim.Cluster, name string) (sum uint64) {
	for i := range c.Len() {
		if n := c.Node(i); n != nil {
			sum += n.Stats()[name]
		}
	}
	return sum
}

// Test is sim.Test for this repository's tests, in which no code may keep the node of an exited process in memory.
func Test(t *testing.T, cfg sim.Config, f func(*testing.T, *sim.Cluster)) {
	t.Helper()
	cfg.CheckMemory = true
	sim.Test(t, cfg, f)
}
