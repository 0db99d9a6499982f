//go:build process && unix

package proctest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

// Each fault occurs at least once, even if that takes longer than FAULT_SECONDS.
func TestWorkflowsSurviveFaults(t *testing.T) {
	forEachSDK(t, func(t *testing.T, s sdk) {
		c := startWorkflowCluster(t, s)
		c.startRun("order-old", 7)
		c.awaitStatus("order-old", "waiting: signal:approved")
		finishOrders := c.loadOrders()

		seed := envUint("FAULT_SEED", uint64(rand.Uint32()))
		t.Logf("FAULT_SEED=%d", seed)
		random := rand.New(rand.NewPCG(seed, 0))
		faults := []func(*chatNode){c.killNode, c.killApp, c.freezeNode, c.freezeApp, c.reloadApps, c.deploy}
		random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
		end := time.Now().Add(time.Duration(envUint("FAULT_SECONDS", 20)) * time.Second)
		for i := 0; i < len(faults) || time.Now().Before(end); i++ {
			faults[i%len(faults)](c.nodes[random.IntN(len(c.nodes))])
			c.settle()
		}
		t.Logf("runs have resumed after %v", c.resumed)

		finishOrders()
		c.startRun("order-new", 7)
		c.approve("order-old")
		c.approve("order-new")
		c.expectResult("order-old", "charge pack reserve ship: 7 order-old")
		c.expectResult("order-new", "audit charge pack reserve ship: 7 order-new")
		c.checkEffects()
	})
}

// approve repeats a signal until it is accepted, or the run has closed its inbox after an earlier one.
func (c *workflowCluster) approve(run string) {
	m, signal := methodsOf(run), &workflowrpc.Signal{Name: "approved", Value: packed(run)}
	for {
		_, err := m.Signal.Call(c.t.Context(), c.n, signal, rpc.Key(run))
		if err == nil || rpc.CodeOf(err) == rpc.FailedPrecondition || c.t.Failed() || !pause.For(c.t.Context(), 200*time.Millisecond) {
			return
		}
	}
}

// loadOrders starts about three runs per second. finish checks their results.
func (c *workflowCluster) loadOrders() (finish func()) {
	ctx, wg, stop := background(c.t)
	runs := make([][]string, 4) // by caller
	for i := range runs {
		wg.Go(func() {
			for ctx.Err() == nil {
				run := fmt.Sprintf("order-%d-%d", i, len(runs[i]))
				runs[i] = append(runs[i], run)
				c.startRun(run, 7)
				pause.For(ctx, rand.N(2500*time.Millisecond)) // the signal is early or late
				c.approve(run)
			}
		})
	}
	return func() {
		stop()
		for _, run := range slices.Concat(runs...) {
			c.expectResult(run, "(audit )?charge pack reserve ship: 7 "+run)
		}
	}
}

// interrupt sends a signal to a process, and measures how soon a step that depends on it starts again.
func (c *workflowCluster) interrupt(fault string, held stepRequest, pid int, signal syscall.Signal, target time.Duration) {
	began := time.Now()
	sendSignal(c.t, pid, signal)
	took := c.awaitRequest(held.Run, "hold", 1).arrived.Sub(began).Round(10 * time.Millisecond)
	c.resumed[fault] = append(c.resumed[fault], took)
	testkit.TargetAtMost(c.t, fault+": the run has resumed", took, target)
	c.finishHeld(held)
}

func (c *workflowCluster) killNode(n *chatNode) {
	c.interrupt("killed node", c.hold(n), n.cmd.Process.Pid, syscall.SIGKILL, 10*time.Second)
	n.waitExit(c.t)
	c.withdraw(n)
	c.run(n.name, n.addr, n.web, n.dir)
}

func (c *workflowCluster) killApp(n *chatNode) {
	held := c.hold(n)
	c.interrupt("killed app", held, held.Pid, syscall.SIGKILL, 10*time.Second)
}

// freezeNode wakes the previous owner with the result of a step that another node has recorded.
func (c *workflowCluster) freezeNode(n *chatNode) {
	held, from := c.hold(n), time.Now()
	c.interrupt("frozen node", held, n.cmd.Process.Pid, syscall.SIGSTOP, 15*time.Second)
	sendSignal(c.t, n.cmd.Process.Pid, syscall.SIGCONT)
	c.freezes = append(c.freezes, nodeFreeze{n.name, from, time.Now()})
	c.settle()
	if after := c.service.stepsOf(held.Run)["after"]; slices.ContainsFunc(after, func(r stepRequest) bool { return r.Node == n.name }) {
		c.t.Errorf("%s has continued on its previous owner: %+v", held.Run, after)
	}
}

func (c *workflowCluster) freezeApp(n *chatNode) {
	held := c.hold(n)
	c.interrupt("frozen app", held, held.Pid, syscall.SIGSTOP, 15*time.Second)
	awaitGone(c.t, []int{held.Pid})
}

// expectUninterrupted checks that a step which goes on for 3 s after the start of a change runs only once.
func (c *workflowCluster) expectUninterrupted(n *chatNode, name string, change func()) {
	held := c.hold(n)
	time.AfterFunc(3*time.Second, func() { c.service.release(held.Run) })
	change()
	c.expectResult(held.Run, "after before hold: ")
	if all := c.service.stepsOf(held.Run)["hold"]; len(all) != 1 {
		c.t.Errorf("%s has interrupted a step: %+v", name, all)
	}
	awaitGone(c.t, []int{held.Pid})
}

func (c *workflowCluster) reloadApps(n *chatNode) {
	c.expectUninterrupted(n, "a reload", func() {
		must(c.t, os.WriteFile(filepath.Join(c.watched, "version.js"), fmt.Append(nil, c.lastRun), 0o600))
	})
}

// deploy restarts each node. The first deploy adds a step to the workflow "order".
func (c *workflowCluster) deploy(*chatNode) {
	c.app = slices.Compact(slices.Insert(c.app, 1, "PATCHED=1"))
	for _, n := range slices.Clone(c.nodes) {
		waiter := make(chan string, 1) // must not delay the leave
		go func() { waiter <- responseText(postJSON("http://"+n.web+"/v1/call/order.Result?key=order-old", "")) }()
		c.expectUninterrupted(n, "a graceful leave", func() { c.leave(n) })
		if got := <-waiter; !strings.HasPrefix(got, "504 ") {
			c.t.Errorf("a wait for a result has ended with %s, want 504", got)
		}
		c.run(n.name, n.addr, n.web, n.dir)
		c.settle()
	}
}

func TestWorkflowsContainBrokenCode(t *testing.T) {
	forEachSDK(t, func(t *testing.T, s sdk) {
		c := startWorkflowCluster(t, s)
		finishOrders, n := c.loadOrders(), c.nodes[0]
		c.expectResult(c.startTrouble(n, "hang"), "after before: .*has not returned within 1s.*")

		bystander := c.hold(n)
		c.expectResult(c.startTrouble(n, "crash"), "after before: .*the app crashes.*")
		c.finishHeld(bystander)

		c.awaitStatus(c.startTrouble(n, "loop"), "paused: the function blocks")
		finishOrders()
		c.checkEffects()
	})
}
