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
	// FaultRestart is a rolling restart: a graceful leave of each node, one after another.
	FaultRestart Fault = scenario.RollingRestart
	// FaultCrash kills a node's process; see Cluster.Crash. Several nodes can be down at once; see ChaosConfig.MaxDown.
	FaultCrash Fault = scenario.Crash
	// FaultPowerLoss switches a node's machine off; see Cluster.PowerOff.
	FaultPowerLoss Fault = scenario.PowerLoss
	// FaultPause freezes a node, sometimes until it is declared dead; see Cluster.Pause.
	FaultPause Fault = scenario.Pause
	// FaultPartition splits the nodes into any two sides. A node that joins meanwhile reaches both.
	FaultPartition Fault = scenario.Partition
	// FaultCut blocks the link between two nodes, in one direction or in both.
	FaultCut Fault = scenario.Cut
	// FaultLoss drops 10 to 50 % of the packets between one node, or several behind one uplink, and the others.
	FaultLoss Fault = scenario.Loss
	// FaultLatency delays the traffic between one node and the others, by up to a second each way.
	FaultLatency Fault = scenario.Latency
	// FaultFirewall filters the traffic between one node and one or all others. It blocks UDP, or passes only open connections, or
	// rejects new connections or all TCP, as iptables does with REJECT.
	FaultFirewall Fault = scenario.Firewall
	// FaultSidecar ends the proxy through which a node's TCP connections pass, as in a service mesh. Open connections are closed, and new
	// ones are refused, or accepted and closed. UDP passes.
	FaultSidecar Fault = scenario.Sidecar
	// FaultOutage makes one of Config.Dependencies fail or hang for some nodes; see Cluster.Outage.
	FaultOutage Fault = scenario.Outage
)

// ChaosConfig configures [Cluster.Chaos]. The zero value is one minute with all kinds of faults.
type ChaosConfig struct {
	// Duration is the virtual time in which the faults begin, from 5 s to 24 h. The operations go on for that long, and
	// until the last fault has ended. A fault lasts at most half of Duration, or the time to detect a failure
	// if that is longer. 0: one minute.
	Duration time.Duration
	// Faults are the allowed kinds, of which each seed uses a random subset. Empty: all that the cluster can have.
	Faults []Fault
	// Interval is the mean pause between two operations of one node. 0: 100 ms.
	Interval time.Duration
	// MaxDown is the most nodes that are crashed, stopped, paused or cut off at once. All others then reach each other. The smaller
	// side of a partition counts, and one node for a cut, a firewall or a sidecar. Each counts until 2 s after its fault. Loss,
	// latency and outages do not count. 0: no limit.
	MaxDown int
	// LateWrites lets outages have the mode [RunLate] too. Your fakes must be ready for that; see [Dependency.Call].
	LateWrites bool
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
//		func(ctx context.Context, n *node.Node, r *rand.Rand) {
//			// One operation through n. Its calls may fail.
//		})
//	// Check your state here.
//
// Take all random choices from r, so that a saved failure recurs. Its values depend only on the seed, the node and the number of
// the operation on that node. ctx is canceled when n's process exits. op may be nil, and may report a failure with t.Error.
//
// Chaos ends the test with t.FailNow if:
//   - op reports a failure, or never returns;
//   - op, a handler or a callback panics;
//   - the cluster does not converge;
//   - op makes calls with ctx, but no server answers any, not even during another cfg.Duration without faults. An error or a
//     denial is an answer, and one-way calls do not count. With -v, Chaos prints how many calls succeeded.
//
// The faults depend only on the seed, cfg, the profile, the number of nodes and the dependencies. A failing test prints them. Use
// "meshnode sim test" to search many seeds, shrink a failure and replay it exactly. Call Chaos at most once per Test,
// from the goroutine that runs Test's f.
func (c *Cluster) Chaos(t *testing.T, cfg ChaosConfig, op func(ctx context.Context, n *node.Node, r *rand.Rand)) {
	t.Helper()
	x := &chaos{cluster: c, t: t}
	x.operations = &operations{cluster: c, op: op, interval: cmp.Or(cfg.Interval, 100*time.Millisecond), failed: t.Failed, panicked: x.reportPanic}
	events, err := x.plan(cfg)
	if err == nil && !c.chaos.CompareAndSwap(nil, x) {
		err = errors.New("a test can call Chaos only once; use a subtest for each")
	}
	if err != nil {
		c.failInvalid(t, err)
	}
	c.recorder.print(record.Record{Type: record.Chaos, Text: x.schedule.String()})
	defer x.printCounts()
	x.playAndRecover(events)
	if x.operations.unanswered() != nil { // The faults may have hit each of a few calls.
		x.playAndRecover(nil)
	}
	if err := x.operations.unanswered(); err != nil {
		t.Fatal(record.NoAnswerPrefix + err.Error())
	}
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
	cluster    *Cluster
	t          *testing.T
	operations *operations
	schedule   *scenario.Schedule
	panicked   sync.Once
}

// plan sets the schedule, which is the saved one or else random, and returns its events.
func (x *chaos) plan(cfg ChaosConfig) ([]scenario.Event, error) {
	c := x.cluster
	kinds, err := cfg.kinds(c.Len(), len(c.dependencies) > 0)
	duration := cmp.Or(cfg.Duration, time.Minute)
	switch {
	case err != nil:
		return nil, err
	case duration < scenario.MinChaos || duration > 24*time.Hour:
		return nil, fmt.Errorf("ChaosConfig.Duration is %v; want %v to 24h", duration, scenario.MinChaos)
	case cfg.Interval < 0 || cfg.Interval > duration:
		return nil, fmt.Errorf("ChaosConfig.Interval is %v; want 0 to %v", cfg.Interval, duration)
	case cfg.MaxDown < 0:
		return nil, fmt.Errorf("ChaosConfig.MaxDown is %d; want 1 or more, or 0 for no limit", cfg.MaxDown)
	case cfg.LateWrites && !slices.Contains(kinds, scenario.Outage):
		return nil, errors.New("ChaosConfig.LateWrites needs Config.Dependencies, and FaultOutage among the faults")
	}
	allowed := scenario.Allowed{Kinds: kinds, Dependencies: c.dependencyNames(), LateWrites: cfg.LateWrites, MaxDown: cfg.MaxDown}

	x.schedule = &scenario.Schedule{Test: x.t.Name(), Seed: c.cfg.Seed, Nodes: c.Len(), Duration: scenario.Duration(duration)}
	if c.saved == nil || c.saved.Duration == 0 && c.saved.Nodes == c.cfg.Nodes {
		s := x.schedule.Scenario()
		s.Profile = c.cfg.Profile
		x.schedule.Timeline = s.RandomTimeline(allowed)
	} else if err := c.saved.CheckFit(c.Len(), allowed); err != nil {
		return nil, errUnfit(err)
	} else {
		x.schedule = c.saved
	}
	plan, err := x.schedule.Scenario().Plan()
	return plan.Events, err
}

// kinds returns the allowed kinds that the cluster can have.
func (cfg ChaosConfig) kinds(nodes int, hasDependencies bool) (kinds []string, _ error) {
	all := scenario.ChaosKinds()
	for _, fault := range cfg.Faults {
		if !slices.Contains(all, string(fault)) {
			return nil, fmt.Errorf("ChaosConfig.Faults has %q; want some of %s", fault, strings.Join(all, ", "))
		}
		kinds = append(kinds, string(fault))
	}
	if !hasDependencies && slices.Contains(kinds, scenario.Outage) {
		return nil, errors.New("ChaosConfig.Faults has FaultOutage, but Config.Dependencies is empty")
	}
	if len(kinds) == 0 {
		kinds = slices.DeleteFunc(all, func(kind string) bool { return kind == scenario.Outage && !hasDependencies })
	}
	if nodes == 1 {
		kinds = slices.DeleteFunc(kinds, scenario.NeedsPeer)
	}
	if len(kinds) == 0 {
		return nil, fmt.Errorf("the faults %v need at least two nodes", cfg.Faults)
	}
	return kinds, nil
}

// playAndRecover ends the test unless the operations return and the cluster converges.
func (x *chaos) playAndRecover(events []scenario.Event) {
	t, c := x.t, x.cluster
	t.Helper()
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
	startLoop := func(i int) {
		loops.Go(func() {
			defer stop()
			x.operations.loop(loopCtx, opCtx, i)
		})
	}
	for i := range c.Len() {
		startLoop(i)
	}
	deadline := time.Now().Add(x.schedule.Duration.D())
	injector := Control{c}.Injector(x)
	inject.Play(loopCtx, events, func(ev *scenario.Event) (end func()) { return x.begin(injector, ev, startLoop) })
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

// begin applies and records a fault. It passes the index of a new node to added.
func (x *chaos) begin(injector *inject.Injector, ev *scenario.Event, added func(i int)) (end func()) {
	c := x.cluster
	if ev.Do == "add" {
		i := c.Len()
		fault := ev.Record(c.Now())
		fault.Nodes = []string{scenario.NodeName(i)}
		c.recorder.print(record.Record{Type: record.Fault, Fault: &fault})
		injector.Apply(ev)
		added(i)
		return nil
	}
	undo := injector.Apply(ev) // It may wait for a node's Setup, so the fault begins only now.
	fault := ev.Record(c.Now())
	if ev.Do == "partition" {
		fault.To = scenario.NodeNames(injector.Others(ev))
	}
	c.recorder.print(record.Record{Type: record.Fault, Fault: &fault})
	if !ev.HasEnd() {
		return nil
	}
	return undo
}

// printCounts avoids t.Log, whose output "meshnode sim test" could take for the failure.
func (x *chaos) printCounts() {
	counts := x.operations.counted()
	for _, server := range x.cluster.dependencies {
		server.addCounts(&counts)
	}
	if x.cluster.recorder != nil {
		x.cluster.recorder.print(record.Record{Type: record.Operations, Operations: &counts})
	} else {
		fmt.Fprintln(x.t.Output(), "Chaos:", counts)
	}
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
