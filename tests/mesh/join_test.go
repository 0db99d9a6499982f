//go:build process && linux

package mesh

import (
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// TestConvergence measures how soon all fingerprints are equal after a join in a cluster of twenty
// processes.
func TestConvergence(t *testing.T) {
	const size = 20
	c := fixture.StartCluster(t, size-1, fixture.Config{})
	p := c.Add()
	// The clock starts when the new process accepts connections.
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return strings.Contains(p.Log.String(), "listening") },
		func() string { return "the new process does not listen" })
	testkit.TargetAtMost(t, "all fingerprints are equal after the last join", c.AwaitConverged(), 2*time.Second)
}

// TestDuplicateNameIsRejected starts a second node with a name that is in use. It must be refused, and the first
// node must not be affected.
func TestDuplicateNameIsRejected(t *testing.T) {
	c := fixture.StartCluster(t, 3, fixture.Config{})
	first, err := c.Node(1).Ping()
	if err != nil {
		t.Fatal(err)
	}
	second := fixture.StartNode(t, "node-2", fixture.FreeAddr(t), "--join", c.Node(0).Addr)
	if status := second.Wait(); status != 1 {
		t.Errorf("the second node-2 exited with status %d, want 1", status)
	}
	if log := second.Log.String(); !strings.Contains(log, "name") || !strings.Contains(log, c.Node(1).Addr) {
		t.Errorf("the second node-2 does not say whose name it took:\n%s", log)
	}
	testkit.TargetAtMost(t, "the members still agree", c.AwaitConverged(), time.Second)
	now, err := c.Node(1).Ping()
	if err != nil || now.Fingerprint != first.Fingerprint {
		t.Errorf("the first node-2 was disturbed: %+v, %v", now, err)
	}
}

// TestRestartAtNewAddress restarts a crashed node with the same name at another address.
func TestRestartAtNewAddress(t *testing.T) {
	c := fixture.StartCluster(t, 3, fixture.Config{})
	victim := c.Node(2)
	victim.Kill()
	victim.Addr = fixture.FreeAddr(t)
	victim.Start()
	took := c.AwaitConverged()
	t.Logf("crash, and restart under the same name at another address: agreed after %v", took.Round(time.Millisecond))
}

// TestWrongClusterOrKeyIsRejected starts nodes with the wrong cluster name and the wrong key. Both sides must name the
// cause.
func TestWrongClusterOrKeyIsRejected(t *testing.T) {
	const key, other = "MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="
	c := fixture.StartCluster(t, 2, fixture.Config{Flags: []string{"--gossip-key", key}})
	seed := c.Node(0)
	for name, refused := range map[string]struct {
		args   []string
		says   string // logged by the refused node
		logged string // logged by the seed
	}{
		"cluster": {[]string{"--gossip-key", key, "--cluster", "elsewhere"}, "cluster", "cluster name mismatch"},
		"key":     {[]string{"--gossip-key", other}, "gossip key", `and \"node-1\" have different ones`},
		"no-key":  {nil, "gossip key", `\"no-key\" has none`},
	} {
		p := fixture.StartNode(t, name, fixture.FreeAddr(t), append(refused.args, "--join", seed.Addr)...)
		if status := p.Wait(); status != 1 {
			t.Errorf("%s: exited with status %d, want 1", name, status)
		}
		if !strings.Contains(p.Log.String(), refused.says) {
			t.Errorf("%s: the refused node does not say %q:\n%s", name, refused.says, p.Log)
		}
		testkit.EventuallyWithReason(t, testkit.TargetTimeout(5*time.Second), func() bool { return strings.Contains(seed.Log.String(), refused.logged) },
			func() string { return "the seed does not log " + refused.logged + ":\n" + seed.Log.String() })
	}
	testkit.TargetAtMost(t, "the members still agree", c.AwaitConverged(), time.Second)
}

// TestWaitsForSeed starts a node whose seed does not exist yet. The node must report that it is not ready,
// and become ready when the seed appears.
func TestWaitsForSeed(t *testing.T) {
	addrs := fixture.FreeAddrs(t, 2)
	lone := fixture.StartNode(t, "lone", addrs[0], "--join", addrs[1])
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		r, err := lone.Ping()
		return err == nil && !r.Ready && strings.Contains(r.Why, "seed")
	}, func() string { return "the lone node does not say that it is not ready" })
	seed := fixture.StartNode(t, "seed", addrs[1])
	took := fixture.AwaitConverged(t, seed, lone)
	t.Logf("seed appeared: the waiting node was ready after %v", took.Round(time.Millisecond))
}
