//go:build process && linux

package chaos

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// killOften kills the members in turn. It restarts each after the others have removed it from their
// tables.
func (c *chaos) killOften(times int) {
	c.T.Helper()
	for i := range times {
		victim := c.Node(i % chaosNodes)
		at := time.Now()
		victim.Kill()
		c.mark(victim.Name, at)
		c.AwaitConverged()
		victim.Start()
		took := c.AwaitConverged()
		c.T.Logf("kill %d of %d: %s is back after %.1f s", i+1, times, victim.Name, took.Seconds())
	}
}

// Owners are killed repeatedly. No idempotent call may fail, and other members should take over their
// keys immediately.
func TestChaosKill(t *testing.T) {
	c := startChaos(t)
	kills := testkit.Size(6, 20)
	c.killOften(kills)
	var recovered, waited []float64
	for _, r := range c.finish() {
		recovered, waited = append(recovered, r.Recovered...), append(waited, r.Waited...)
	}
	if len(recovered) != kills*len(c.loaders) {
		t.Fatalf("%d kills were seen by %d clients as %d", kills, len(c.loaders), len(recovered))
	}
	slices.Sort(recovered)
	slices.Sort(waited)
	half, last := len(recovered)/2, len(recovered)-1
	t.Logf("%d kills, seen by two clients: the first answer from another node after p50 %.1f ms, at most %.1f ms", kills, recovered[half], recovered[last])
	t.Logf("the slowest call to a key of the killed: p50 of the kills %.1f ms, at most %.1f ms", waited[half], waited[last])
	missed, _ := slices.BinarySearch(recovered, 0) // a client reports -1 for them
	testkit.TargetAtMost(t, "kills without an answer from another node within a second", missed, 0)
	// Even a quiet machine stalls a process now and then.
	testkit.TargetAtMost(t, "p90 of the recoveries, in ms", recovered[len(recovered)*9/10], 100)
}

// When the owner of a key is killed, its non-idempotent calls may fail, because their outcome is
// unknown. They must not be sent again. So no call may be executed twice, and no answered call may
// be missing.
func TestChaosKillOnce(t *testing.T) {
	c := startChaos(t, "-once", "0.5")
	c.killOften(testkit.Size(2, 5))
	once, failed := 0, 0
	for i, r := range c.stopLoad() {
		once, failed = once+r.Once, failed+r.FailedOnce
		for code := range r.Codes {
			if code != rpc.Unavailable.String() {
				t.Errorf("%s: calls failed with %s: %v", c.loaders[i].Name, code, r.Errors)
			}
		}
	}
	if got := c.executed(); got < once-failed || got > once {
		t.Errorf("%d calls were executed, want at least the %d that were answered and at most all %d", got, once-failed, once)
	}
	t.Logf("%d of %d calls that are not idempotent failed: their outcome is unknown", failed, once)
}

// A member is stopped for ten seconds and then continues. No idempotent call may fail, and none should
// take more than a second.
func TestChaosFreeze(t *testing.T) {
	c := startChaos(t)
	victim := c.Node(2)
	victim.Signal(syscall.SIGSTOP)
	time.Sleep(10 * time.Second)
	victim.Signal(syscall.SIGCONT)
	c.AwaitConverged()
	for i, r := range c.finish() {
		testkit.TargetAtMost(t, c.loaders[i].Name+": the slowest call, in ms", r.Max, 1000)
	}
}

// Every member leaves gracefully and comes back. No call may fail, idempotent or not, and none may
// be executed twice.
func TestChaosRollingRestart(t *testing.T) {
	c := startChaos(t, "-once", "0.3")
	for _, m := range c.Nodes()[:chaosNodes] {
		m.Terminate()
		c.AwaitConverged()
		m.Start()
		c.AwaitConverged()
	}
	once := 0
	for _, r := range c.finish() {
		once += r.Once
	}
	c.executedOnce(once)
}

// A sixth member joins under load. No call may fail, and only keys that move to it may change their
// owner.
func TestChaosJoin(t *testing.T) {
	c := startChaos(t, "-once", "0.3")
	keys := fixture.Keys(3000)
	cl := c.Node(0).Client()
	before := fixture.Owners(t, cl, keys)
	time.Sleep(time.Second)
	joiner := c.Add()
	c.AwaitConverged()
	time.Sleep(time.Second)
	moved := 0
	for key, owner := range fixture.Owners(t, cl, keys) {
		if owner == before[key] {
			continue
		}
		moved++
		if owner != joiner.Name {
			t.Errorf("%s moved from %s to %s", key, before[key], owner)
		}
	}
	t.Logf("%d of %d keys moved, all to the new member", moved, len(keys))
	once := 0
	for _, r := range c.finish() {
		once += r.Once
	}
	c.executedOnce(once)
}
