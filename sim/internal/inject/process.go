package inject

import (
	"slices"
	"sync"

	"github.com/meshnode/meshnode/sim/scenario"
)

// nodeFaults is the state of one node.
//
// Invariants: held is full while the node's process starts or is killed, so that the Observer sees those in their order. It
// guards active, which lists in start order the faults that keep the node down, paused or slow. A restart removes all but
// the slow faults.
type nodeFaults struct {
	held   chan struct{} // Config.Setup may sleep, and a mutex would then stop virtual time.
	active []*scenario.Event
}

// lock waits until no other fault changes node i.
func (in *Injector) lock(i int) *nodeFaults {
	in.mu.Lock()
	node := in.nodes[i]
	if node == nil {
		node = &nodeFaults{held: make(chan struct{}, 1)}
		in.nodes[i] = node
	}
	in.mu.Unlock()
	node.held <- struct{}{}
	return node
}

func (n *nodeFaults) unlock() { <-n.held }

// addNode starts a new node, even if no other is running.
func (in *Injector) addNode() {
	i := in.cluster.AddNode()
	defer in.lock(i).unlock()
	if err := in.cluster.Boot(i); err != nil {
		in.observer.StartFailed(i, err)
	}
}

// applyProcessFault applies a fault to the process of node i. For "stop" it only registers the
// fault; stopNodes performs the shutdown.
func (in *Injector) applyProcessFault(i int, ev *scenario.Event) {
	node := in.lock(i)
	defer node.unlock()
	node.active = append(node.active, ev)
	switch ev.Do {
	case "pause":
		in.cluster.Pause(i)
	case "slow":
		in.cluster.Slow(i, ev.Fault.Work.D())
	case "crash", "power-off":
		in.killLocked(i, ev.Do)
	}
}

// revertProcessFault reverts a fault on node i, unless another active fault has the same effect.
func (in *Injector) revertProcessFault(i int, ev *scenario.Event) {
	node := in.lock(i)
	defer node.unlock()
	faults := node.active
	at := slices.Index(faults, ev)
	if at < 0 {
		return // the node has been restarted since
	}
	faults = slices.Delete(faults, at, at+1)
	node.active = faults
	var same *scenario.Event // the latest active fault with the same effect
	for _, other := range faults {
		if effect(other) == effect(ev) {
			same = other
		}
	}
	switch {
	case same != nil && ev.Do == "slow":
		in.cluster.Slow(i, same.Fault.Work.D())
	case same != nil:
	case ev.Do == "slow":
		in.cluster.Slow(i, 0)
	case ev.Do == "pause":
		in.cluster.Resume(i)
	default:
		in.startLocked(i, node, in.cluster.Boot)
	}
}

// effect returns the state in which a fault keeps a node: "pause", "slow" or "down".
func effect(ev *scenario.Event) string {
	if ev.Do == "pause" || ev.Do == "slow" {
		return ev.Do
	}
	return "down"
}

// Restart kills the process of node i, if it has one, and calls start to start another.
func (in *Injector) Restart(i int, start func(int) error) {
	node := in.lock(i)
	defer node.unlock()
	in.killLocked(i, "crash")
	in.startLocked(i, node, start)
}

// killLocked kills a node's process, if it is running. how is "power-off" or "crash".
func (in *Injector) killLocked(i int, how string) {
	if in.cluster.Node(i) == nil {
		return
	}
	in.observer.Killing(i)
	if how == "power-off" {
		in.cluster.PowerOff(i)
	} else {
		in.cluster.Crash(i)
	}
}

// startLocked starts a process for a node that is down. It does not wait for the node to join. A
// slow machine stays slow.
func (in *Injector) startLocked(i int, node *nodeFaults, start func(int) error) {
	node.active = slices.DeleteFunc(node.active, func(ev *scenario.Event) bool { return ev.Do != "slow" })
	in.observer.Starting(i)
	if err := start(i); err != nil {
		in.observer.StartFailed(i, err)
	}
}

// stopNodes shuts nodes down gracefully and concurrently. The returned function waits for them to
// exit, and restarts them if the fault has a duration.
func (in *Injector) stopNodes(ev *scenario.Event) (undo func()) {
	var leaving sync.WaitGroup
	for _, i := range ev.Nodes {
		in.applyProcessFault(i, ev)
		if n := in.cluster.Node(i); n != nil {
			stopped := in.observer.Stopping(i, n)
			leaving.Go(func() { stopped(in.cluster.Stop(i)) })
		}
	}
	return func() {
		leaving.Wait()
		if ev.Until == 0 {
			return
		}
		for _, i := range ev.Nodes {
			in.revertProcessFault(i, ev)
		}
	}
}

// Reap kills the process of node i if its node has shut down by itself.
func (in *Injector) Reap(i int) {
	defer in.lock(i).unlock()
	if n := in.cluster.Node(i); n != nil {
		select {
		case <-n.Done():
			in.killLocked(i, "crash")
		default:
		}
	}
}
