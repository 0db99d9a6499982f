// Package inject executes a timeline of faults on a simulated cluster. Scenarios and sim.Cluster.Chaos both use it.
package inject

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/sim/simnet"
)

// Cluster is what the faults need of a sim.Cluster. Nodes are identified by their index.
type Cluster interface {
	Len() int
	Node(i int) *node.Node
	// AddNode adds a node that is down.
	AddNode() (i int)
	Boot(i int) error
	RestartElsewhere(i int) error
	Stop(i int) error
	Crash(i int)
	PowerOff(i int)
	Pause(i int)
	Resume(i int)
	Slow(i int, work time.Duration)
	SlowDisk(i int, delay time.Duration)
	SkewClock(i int, skew time.Duration)
	Change(from, to []int, apply func(*simnet.Link)) (undo func())
	Reset(i, j int)
	HalfOpen(i, j int)
	CloseStreams(i, j int)
	Outage(dependency, mode string, nodes []int) (end func())
}

// Observer learns what the faults do to the nodes' processes. It must not call the Injector.
type Observer interface {
	Killing(i int)
	Starting(i int)
	StartFailed(i int, err error)
	// Stopping precedes a graceful stop, whose result is passed to stopped.
	Stopping(i int, n *node.Node) (stopped func(error))
}

// Injector applies and reverts faults. It is safe for concurrent use.
type Injector struct {
	cluster  Cluster
	observer Observer

	mu    sync.Mutex
	nodes map[int]*nodeFaults
}

func New(c Cluster, o Observer) *Injector {
	return &Injector{cluster: c, observer: o, nodes: map[int]*nodeFaults{}}
}

// Play calls begin for each event at its time, counted from now, and returns when all have ended. It calls the result
// of begin, unless that is nil, once the event has lasted its time. Once ctx is done, no event begins, and all end at once.
//
// Events begin in their order. If one waits in virtual time, as for a node's Setup, the next does not wait for it.
func Play(ctx context.Context, events []scenario.Event, begin func(*scenario.Event) (end func())) {
	start := time.Now()
	var ending sync.WaitGroup
	defer ending.Wait()
	for i := range events {
		ev := &events[i]
		if !pause.Sleep(ctx, time.Until(start.Add(ev.At))) {
			return
		}
		begun := make(chan struct{})
		ending.Go(func() {
			end := begin(ev)
			close(begun)
			if end != nil {
				pause.Sleep(ctx, ev.Until-ev.At)
				end()
			}
		})
		select {
		case <-begun:
		case <-time.After(time.Nanosecond): // Virtual time advances only once begin waits.
		}
	}
}

// Apply applies a fault and returns a function that reverts it, or nil. Call undo only if the event HasEnd.
func (in *Injector) Apply(ev *scenario.Event) (undo func()) {
	each := func(f func(i int)) {
		for _, i := range ev.Nodes {
			f(i)
		}
	}
	switch ev.Do {
	case "crash", "power-off", "pause", "slow":
		each(func(i int) { in.applyProcessFault(i, ev) })
		return func() { each(func(i int) { in.revertProcessFault(i, ev) }) }
	case "slow-disk":
		each(func(i int) { in.cluster.SlowDisk(i, ev.Fault.Work.D()) })
		return func() { each(func(i int) { in.cluster.SlowDisk(i, 0) }) }
	case "clock":
		each(func(i int) { in.cluster.SkewClock(i, ev.Fault.Ahead.D()-ev.Fault.Behind.D()) })
		return func() { each(func(i int) { in.cluster.SkewClock(i, 0) }) }
	case "restart":
		each(func(i int) { in.Restart(i, in.cluster.Boot) })
	case "move":
		each(func(i int) { in.Restart(i, in.cluster.RestartElsewhere) })
	case "stop":
		return in.stopNodes(ev)
	case "add":
		in.addNode()
	case scenario.Outage:
		return in.cluster.Outage(ev.Fault.Dependency, ev.Fault.Mode, ev.Nodes)
	case "isolate":
		undos := map[int]func(){}
		each(func(i int) { undos[i] = in.changeLinks([]int{i}, nil, false, cutLink) })
		return func() { each(func(i int) { undos[i]() }) }
	default:
		return in.applyLinkFault(ev)
	}
	return nil
}

// applyLinkFault applies a fault to links and returns a function that reverts it, or nil.
func (in *Injector) applyLinkFault(ev *scenario.Event) (undo func()) {
	others := in.Others(ev)
	pairs := func(f func(i, j int)) {
		for _, i := range ev.Nodes {
			for _, j := range others {
				f(i, j)
			}
		}
	}
	switch ev.Do {
	case "reset":
		pairs(in.cluster.Reset)
		return nil
	case "half-open":
		pairs(in.cluster.HalfOpen)
		return nil
	case scenario.Sidecar:
		undo = in.changeLinks(ev.Nodes, others, false, func(l *simnet.Link) {
			l.CloseDials = ev.Fault.Link.CloseDial
			l.RefuseDials = !l.CloseDials
		})
		pairs(in.cluster.CloseStreams)
		return undo
	case "link":
		return in.changeLinks(ev.Nodes, others, ev.Fault.OneWay, ev.Fault.Link.Apply)
	case "cut", "partition":
		return in.changeLinks(ev.Nodes, others, ev.Fault.OneWay, cutLink)
	}
	panic("inject: unknown fault " + ev.Do) // Scenario.Plan accepts only known ones.
}

func cutLink(l *simnet.Link) { l.Cut = true }

// changeLinks modifies the links between two sets of nodes until undo is called. nil means all
// hosts.
func (in *Injector) changeLinks(from, to []int, oneWay bool, change func(*simnet.Link)) (undo func()) {
	undoOut := in.cluster.Change(from, to, change)
	if oneWay {
		return undoOut
	}
	undoBack := in.cluster.Change(to, from, change)
	return func() { undoOut(); undoBack() }
}

// Others returns the nodes at the far end of a link fault: Fault.To if set, otherwise all current
// nodes that are not in Fault.Nodes.
func (in *Injector) Others(ev *scenario.Event) []int {
	if len(ev.Fault.To) > 0 {
		return ev.To
	}
	var rest []int
	for i := range in.cluster.Len() {
		if !slices.Contains(ev.Nodes, i) {
			rest = append(rest, i)
		}
	}
	return rest
}
