//go:build process && linux

package fault

import (
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/tests/fixture"
)

// killNodes kills nodes at the same moment, and then their apps.
func killNodes(nodes ...*fixture.Node) (restart func()) {
	var processes []*fixture.Process
	var releases []func()
	var trees []int
	for _, n := range nodes {
		p, release := n.Hold()
		processes = append(processes, p)
		releases = append(releases, release)
		trees = append(trees, p.Tree()...)
	}
	for _, p := range processes {
		p.Signal(syscall.SIGKILL)
	}
	fixture.SignalAll(trees, syscall.SIGKILL)
	for _, p := range processes {
		p.Wait()
	}
	return Together(releases...)
}

func kill(t Target) func() { return killNodes(t.Victim) }

func killNode(t Target) func() {
	p, restart := t.Victim.Hold()
	p.Signal(syscall.SIGKILL)
	return func() {
		p.Wait()
		restart()
	}
}

func killTwo(t Target) func() { return killNodes(t.Victim, t.Peer) }

func killAll(t Target) func() {
	restart := killNodes(t.Nodes()...)
	restart()
	return nothingToRepair
}

func killWhileStarting(t Target) func() {
	restart := kill(t)
	restart()
	sleepUpTo(t.Rand, 120*time.Millisecond)
	return kill(t)
}

// killDuringLeave kills a node that takes over the victim's partitions, or one time in three, the victim.
func killDuringLeave(t Target) func() {
	rejoin := leave(t)
	sleepUpTo(t.Rand, 150*time.Millisecond)
	if t.Rand.IntN(3) == 0 {
		return Together(killNodes(t.Victim), rejoin)
	}
	return Together(killNodes(t.Peer), rejoin)
}

// excusedLeave matches the reasons for which a leave may fail beside other faults: it times out, finds no spare for
// its copy, or interrupts the start.
var excusedLeave = regexp.MustCompile(`its drain timeout|no spare has taken over|interrupted during its start`)

func leave(t Target) func() {
	p, release := t.Victim.Hold()
	p.Signal(syscall.SIGTERM)
	return func() {
		if status := p.Wait(); status > 1 || status == 1 && !excusedLeave.MatchString(p.Log.String()) {
			t.T.Errorf("%s has left with exit status %d", p.Name, status)
		}
		release()
	}
}

func freezeNode(t Target) func() {
	p := t.Victim.Current()
	p.Signal(syscall.SIGSTOP)
	return func() { p.Signal(syscall.SIGCONT) }
}

func freeze(t Target) func() {
	thawNode := freezeNode(t)
	tree := t.Victim.Current().Tree()
	fixture.SignalAll(tree, syscall.SIGSTOP)
	return Together(thawNode, func() { fixture.SignalAll(tree, syscall.SIGCONT) })
}

// signalApp needs no repair, because the node replaces its app.
func signalApp(s syscall.Signal) func(Target) func() {
	return func(t Target) func() {
		if pid := t.Victim.AppPID(); slices.Contains(t.Victim.Current().Tree(), pid) {
			fixture.SignalAll([]int{pid}, s)
		}
		return nothingToRepair
	}
}

// CrashApps injects KillApp into nodes, and then waits until each has a healthy app again.
func CrashApps(c *fixture.Cluster, nodes ...*fixture.Node) {
	logged := map[*fixture.Node]int{}
	for _, n := range nodes {
		logged[n] = len(n.Log.String())
		KillApp.Inject(Target{Victim: n})
	}
	for n, start := range logged {
		fixture.AwaitMatch(c.T, `(?s)the app exited; restarting it.*the app is healthy`, func() string { return n.Log.String()[start:] })
	}
}
