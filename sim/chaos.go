package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/panics"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/internal/inject"
	"github.com/meshnode/meshnode/sim/internal/record"
	"github.com/meshnode/meshnode/sim/scenario"
)

// Fault is a kind of fault that Chaos can inject. Every fault except FaultJoin is reverted, and stopped nodes restart.
// "go doc sim.FaultJoin" describes all kinds.
type Fault string

const (
	// FaultJoin adds a node, which stays.
	FaultJoin Fault = scenario.Join
	// FaultLeave stops one node gracefully; see Cluster.Stop.
	FaultLeave Fault = scenario.Leave
	// FaultRestart is a rolling restart: a graceful leave of each initial node, one after another.
	FaultRestart Fault = scenario.RollingRestart
	// FaultCrash kills a node's process; see Cluster.Crash. Several nodes can be down at once.
	FaultCrash Fault = scenario.Crash
	// FaultPowerLoss switches a node's machine off; see Cluster.PowerOff.
	FaultPowerLoss Fault = scenario.PowerLoss
	// FaultPause freezes a node, sometimes until it is declared dead; see Cluster.Pause.
	FaultPause Fault = scenario.Pause
	// FaultPartition splits the nodes into two sides. A node that joins meanwhile reaches both.
	FaultPartition Fault = scenario.Partition
	// FaultCut blocks the link between two nodes, in one direction or in both.
	FaultCut Fault = scenario.Cut
	// FaultLoss drops 10 to 50 % of the packets between one node and the others.
	FaultLoss Fault = scenario.Loss
	// FaultLatency delays the traffic between one node and the others, by up to a second each way.
	FaultLatency Fault = scenario.Latency
)

// ChaosConfig configures [Cluster.Chaos]. The zero value is one minute with all kinds of faults.
type ChaosConfig struct {
	// Duration is the virtual time in which the faults begin, from 5 s to 24 h. The operations go on for that long, and
	// until the last fault has ended. 0: one minute.
	Duration time.Duration
	// Faults are the allowed kinds, of which each seed uses a random subset. Empty: all.
	Faults []Fault
	// Interval is the mean pause between two operations of one node. 0: 100 ms.
	Interval time.Duration
}

const (
	// operationGrace is how long the last operations may run before their context is canceled. Chaos then waits as
	// long again for them to return.
	operationGrace = 2 * time.Minute
	// recoveryTimeout limits the wait for convergence. It outlasts the damping of a node that has crashed repeatedly.
	recoveryTimeout = 30 * time.Minute
)

// Chaos injects random faults while it calls op repeatedly, concurrently on all nodes that are ready, and one call at a
// time on each. It returns once the faults have ended, the operations have returned, and the cluster has converged:
//
//	c.Chaos(t, sim.ChaosConfig{Faults: []sim.Fault{sim.FaultRestart, sim.FaultPartition}},
//		func(ctx context.Context, n *node.Node) {
//			// One operation through n. Its calls may fail.
//		})
//	// Check your state here.
//
// ctx is canceled when n's process exits. op may be nil, and may report a failure with t.Error. Chaos then ends the test
// with t.FailNow, as it does if op, a handler or a callback panics, op never returns, or the cluster does not converge.
//
// The faults depend only on the seed, cfg, the profile and the number of nodes. A failing test prints them. Use
// "meshnode sim test" to search many seeds, shrink a failure and replay it exactly. Call Chaos at most once per Test,
// from the goroutine that runs Test's f.
func (c *Cluster) Chaos(t *testing.T, cfg ChaosConfig, op func(ctx context.Context, n *node.Node)) {
	t.Helper()
	x := &chaos{cluster: c, t: t, op: op, interval: cmp.Or(cfg.Interval, 100*time.Millisecond)}
	events, err := x.plan(cfg)
	if err == nil && !c.chaos.CompareAndSwap(nil, x) {
		err = errors.New("a test can call Chaos only once; use a subtest for each")
	}
	if err != nil {
		c.failInvalid(t, err)
	}
	c.recorder.print(record.Record{Type: record.Chaos, Text: x.schedule.String()})
	if !x.play(events) {
		t.Fatalf("sim: an operation of Chaos still runs %v after its context was canceled", operationGrace)
	}
	if t.Failed() {
		t.FailNow()
	}
	c.MustConverge(t, recoveryTimeout)
	time.Sleep(c.cfg.Profile.DetectionTime(c.Len())) // Handoffs and merges follow the tables.
	c.MustConverge(t, recoveryTimeout)
}

// failInvalid ends a test that cannot run. "meshnode sim test" reports the error without shrinking.
func (c *Cluster) failInvalid(t *testing.T, err error) {
	t.Helper()
	c.recorder.print(record.Record{Type: record.Invalid, Text: err.Error()})
	t.Fatalf("sim: %v", err)
}

// chaos is one call of Chaos, and the inject.Observer of its faults.
//
// Invariant: its fields do not change once the cluster refers to it.
type chaos struct {
	cluster  *Cluster
	t        *testing.T
	op       func(context.Context, *node.Node)
	interval time.Duration
	schedule *scenario.Schedule
	panicked sync.Once
}

// plan sets the schedule, which is the saved one or else random, and returns its events.
func (x *chaos) plan(cfg ChaosConfig) ([]scenario.Event, error) {
	c := x.cluster
	kinds, err := cfg.kinds(c.Len())
	duration := cmp.Or(cfg.Duration, time.Minute)
	switch {
	case err != nil:
		return nil, err
	case duration < scenario.MinChaos || duration > 24*time.Hour:
		return nil, fmt.Errorf("ChaosConfig.Duration is %v; want %v to 24h", duration, scenario.MinChaos)
	case cfg.Interval < 0 || cfg.Interval > duration:
		return nil, fmt.Errorf("ChaosConfig.Interval is %v; want 0 to %v", cfg.Interval, duration)
	}

	x.schedule = &scenario.Schedule{Test: x.t.Name(), Seed: c.cfg.Seed, Nodes: c.Len(), Duration: scenario.Duration(duration)}
	if c.saved == nil || c.saved.Duration == 0 && c.saved.Nodes == c.cfg.Nodes {
		s := x.schedule.Scenario()
		s.Profile = c.cfg.Profile
		x.schedule.Timeline = s.RandomTimeline(kinds)
	} else if err := c.saved.CheckFit(c.Len(), kinds); err != nil {
		return nil, errUnfit(err)
	} else {
		x.schedule = c.saved
	}
	plan, err := x.schedule.Scenario().Plan()
	return plan.Events, err
}

// kinds returns the allowed kinds that a cluster of that size can have.
func (cfg ChaosConfig) kinds(nodes int) (kinds []string, _ error) {
	all := scenario.ChaosKinds()
	for _, fault := range cfg.Faults {
		if !slices.Contains(all, string(fault)) {
			return nil, fmt.Errorf("ChaosConfig.Faults has %q; want some of %s", fault, strings.Join(all, ", "))
		}
		kinds = append(kinds, string(fault))
	}
	if len(kinds) == 0 {
		kinds = all
	}
	if nodes == 1 {
		kinds = slices.DeleteFunc(kinds, scenario.NeedsPeer)
	}
	if len(kinds) == 0 {
		return nil, fmt.Errorf("the faults %v need at least two nodes", cfg.Faults)
	}
	return kinds, nil
}

// play injects the faults while the operations run, and reports whether all operations returned. It ends early if the test fails.
func (x *chaos) play(events []scenario.Event) (returned bool) {
	c := x.cluster
	opCtx, cancelOperations := context.WithCancel(x.t.Context())
	defer cancelOperations()
	loopCtx, stop := context.WithCancel(opCtx)
	defer stop()

	if c.recorder != nil {
		c.recorder.inChaos.Store(true)
		defer c.recorder.inChaos.Store(false)
	}
	var loops sync.WaitGroup
	started := 0
	startLoops := func() {
		for ; started < c.Len(); started++ {
			i := started
			loops.Go(func() {
				defer stop()
				x.loop(loopCtx, opCtx, i)
			})
		}
	}
	startLoops()
	deadline := time.Now().Add(x.schedule.Duration.D())
	injector := Control{c}.Injector(x)
	inject.Play(loopCtx, events, func(ev *scenario.Event) (end func()) {
		fault := ev.Record(c.Now())
		switch ev.Do {
		case "add":
			fault.Nodes = []string{scenario.NodeName(c.Len())}
		case "partition":
			fault.To = scenario.NodeNames(injector.Others(ev))
		}
		c.recorder.print(record.Record{Type: record.Fault, Fault: &fault})
		undo := injector.Apply(ev)
		startLoops()
		if !ev.HasEnd() {
			return nil
		}
		return undo
	})
	pause.Sleep(loopCtx, time.Until(deadline))
	stop()

	defer time.AfterFunc(operationGrace, cancelOperations).Stop()
	allReturned := make(chan struct{})
	go func() {
		loops.Wait()
		close(allReturned)
	}()
	select {
	case <-allReturned:
		return true
	case <-time.After(2 * operationGrace):
		return false
	}
}

// loop starts operations on node i until loopCtx is done, or the test has failed. Their contexts derive from opCtx.
func (x *chaos) loop(loopCtx, opCtx context.Context, i int) {
	c := x.cluster
	rnd := rand.New(rand.NewPCG(c.cfg.Seed, uint64(i)))
	for pause.Sleep(loopCtx, 1+time.Duration(rnd.ExpFloat64()*float64(x.interval))) && !x.t.Failed() {
		ready, _ := Control{c}.Ready(i)
		if n := c.Node(i); ready && n != nil && x.op != nil && !c.Member(i).Paused() {
			x.operate(opCtx, n)
		}
	}
}

func (x *chaos) operate(ctx context.Context, n *node.Node) {
	select {
	case <-n.Stopping():
		return
	default:
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-n.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	returned := false
	defer func() {
		if value := recover(); !returned && !x.t.Failed() { // Otherwise a runtime.Goexit would end Chaos with a pass.
			p := panics.New(value, nil)
			x.reportPanic("an operation of Chaos", p.Text(), p.Stack)
		}
	}()
	x.op(ctx, n)
	returned = true
}

func (x *chaos) reportPanic(where, text string, stack []byte) {
	x.panicked.Do(func() { x.t.Errorf("panic: %s, in %s\n%s", text, where, stack) })
}

func (x *chaos) Killing(int)  {}
func (x *chaos) Starting(int) {}

func (x *chaos) StartFailed(i int, err error) {
	x.t.Errorf("%s cannot start: %v", scenario.NodeName(i), err)
}

// Stopping only records an error, because other faults may keep a node from handing its state off.
func (x *chaos) Stopping(i int, _ *node.Node) (stopped func(error)) {
	return func(err error) {
		if err != nil {
			x.cluster.recorder.event(scenario.NodeName(i), scenario.MembershipEvent, "Stop failed: "+err.Error())
		}
	}
}
