//go:build process

package proctest

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// killOften kills the members in turn. It restarts each after the others have removed it from their
// tables.
func (c *chaos) killOften(times int) {
	c.t.Helper()
	for i := range times {
		victim := c.members[0] // restarted members move to the end of the list
		at := time.Now()
		victim.kill()
		c.mark(victim.name, at)
		c.drop(victim)
		c.waitSettled(chaosNodes - 1)
		c.serve(victim.name, victim.addr)
		took := c.waitSettled(chaosNodes)
		c.t.Logf("kill %d of %d: %s is back after %.1f s", i+1, times, victim.name, took.Seconds())
	}
}

// Owners are killed repeatedly. No idempotent call may fail, and other members should take over their
// keys immediately.
func TestChaosKill(t *testing.T) {
	c := startChaos(t)
	kills := int(envUint("CHAOS_KILLS", 20))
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
	c.killOften(int(envUint("CHAOS_KILLS", 20)+3) / 4)
	once, failed := 0, 0
	for i, r := range c.stopLoad() {
		once, failed = once+r.Once, failed+r.FailedOnce
		for code := range r.Codes {
			if code != rpc.Unavailable.String() {
				t.Errorf("%s: calls failed with %s: %v", c.loaders[i].name, code, r.Errors)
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
	victim := c.members[2]
	if err := victim.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	c.runFor(10 * time.Second)
	if err := victim.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	c.waitSettled(chaosNodes)
	for i, r := range c.finish() {
		testkit.TargetAtMost(t, c.loaders[i].name+": the slowest call, in ms", r.Max, 1000)
	}
}

// Every member leaves gracefully and comes back. No call may fail, idempotent or not, and none may
// be executed twice.
func TestChaosRollingRestart(t *testing.T) {
	c := startChaos(t, "-once", "0.3")
	for _, m := range slices.Clone(c.members) {
		if err := m.cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if status := m.waitExit(t); status != 0 {
			t.Errorf("%s exited with status %d", m.name, status)
		}
		c.drop(m)
		c.waitSettled(chaosNodes - 1)
		c.serve(m.name, m.addr)
		c.waitSettled(chaosNodes)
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
	keys := keysOf(3000)
	cl := c.client(c.members[0])
	before := owners(t, cl, keys)
	c.runFor(time.Second)
	c.serve("node-6", freeAddrs(t, 1)[0])
	c.waitSettled(chaosNodes + 1)
	c.runFor(time.Second)
	moved := 0
	for key, owner := range owners(t, cl, keys) {
		if owner == before[key] {
			continue
		}
		moved++
		if owner != "node-6" {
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
