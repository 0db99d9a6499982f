//go:build process

package proctest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// TestConvergence measures how soon all fingerprints are equal after a join in a cluster of twenty
// processes.
func TestConvergence(t *testing.T) {
	const size = 20
	c := startCluster(t, size-1)
	p := c.add(fmt.Sprintf("node-%d", size), freeAddrs(t, 1)[0])
	// The clock starts when the new process accepts connections.
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return strings.Contains(p.log.String(), "listening") },
		func() string { return "the new process does not listen" })
	testkit.TargetAtMost(t, "all fingerprints are equal after the last join", c.waitConverged(size), 2*time.Second)
}

// TestDuplicateNameIsRejected starts a second node with a name that is in use. It must be refused, and the first
// node must not be affected.
func TestDuplicateNameIsRejected(t *testing.T) {
	c := startCluster(t, 3)
	first, err := c.members[1].ping()
	if err != nil {
		t.Fatal(err)
	}
	second := start(t, "node-2", freeAddrs(t, 1)[0], "--join", c.members[0].addr)
	if status := second.waitExit(t); status != 1 {
		t.Errorf("the second node-2 exited with status %d, want 1", status)
	}
	if log := second.log.String(); !strings.Contains(log, "name") || !strings.Contains(log, c.members[1].addr) {
		t.Errorf("the second node-2 does not say whose name it took:\n%s", log)
	}
	testkit.TargetAtMost(t, "the members still agree", c.waitConverged(3), time.Second)
	now, err := c.members[1].ping()
	if err != nil || now.Fingerprint != first.Fingerprint {
		t.Errorf("the first node-2 was disturbed: %+v, %v", now, err)
	}
}

// TestRestartAtNewAddress restarts a crashed node with the same name at another address.
func TestRestartAtNewAddress(t *testing.T) {
	c := startCluster(t, 3)
	victim := c.members[2]
	victim.kill()
	c.drop(victim)
	c.add(victim.name, freeAddrs(t, 1)[0])
	took := c.waitConverged(3)
	t.Logf("crash, and restart under the same name at another address: agreed after %v", took.Round(time.Millisecond))
}

// TestWrongClusterOrKeyIsRejected starts nodes with the wrong cluster name and the wrong key. Both sides must name the
// cause.
func TestWrongClusterOrKeyIsRejected(t *testing.T) {
	const key, other = "MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="
	c := startCluster(t, 2, "--gossip-key", key)
	seed := c.members[0]
	for name, refused := range map[string]struct {
		args   []string
		says   string // logged by the refused node
		logged string // logged by the seed
	}{
		"cluster": {[]string{"--gossip-key", key, "--cluster", "elsewhere"}, "cluster", "cluster name mismatch"},
		"key":     {[]string{"--gossip-key", other}, "gossip key", `and \"node-1\" have different ones`},
		"no-key":  {nil, "gossip key", `\"no-key\" has none`},
	} {
		p := start(t, name, freeAddrs(t, 1)[0], append(refused.args, "--join", seed.addr)...)
		if status := p.waitExit(t); status != 1 {
			t.Errorf("%s: exited with status %d, want 1", name, status)
		}
		if !strings.Contains(p.log.String(), refused.says) {
			t.Errorf("%s: the refused node does not say %q:\n%s", name, refused.says, p.log)
		}
		testkit.EventuallyWithReason(t, testkit.TargetTimeout(5*time.Second), func() bool { return strings.Contains(seed.log.String(), refused.logged) },
			func() string { return "the seed does not log " + refused.logged + ":\n" + seed.log.String() })
	}
	testkit.TargetAtMost(t, "the members still agree", c.waitConverged(2), time.Second)
}

// TestWaitsForSeed starts a node whose seed does not exist yet. The node must report that it is not ready,
// and become ready when the seed appears.
func TestWaitsForSeed(t *testing.T) {
	addrs := freeAddrs(t, 2)
	lone := start(t, "lone", addrs[0], "--join", addrs[1])
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		r, err := lone.ping()
		return err == nil && !r.Ready && strings.Contains(r.Why, "seed")
	}, func() string { return "the lone node does not say that it is not ready" })
	seed := start(t, "seed", addrs[1])
	c := &cluster{t: t, members: []*process{seed, lone}}
	took := c.waitConverged(2)
	t.Logf("seed appeared: the waiting node was ready after %v", took.Round(time.Millisecond))
}
