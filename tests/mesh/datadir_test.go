//go:build process && linux

package mesh

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// startWithDataDirs starts nodes, and waits until each has persisted its peers. They restart without seeds.
func startWithDataDirs(t *testing.T, size int) *fixture.Cluster {
	t.Helper()
	c := fixture.NewCluster(t, fixture.Config{})
	for range size {
		c.AddWith(func(n *fixture.Node) { n.Flags = []string{"--data-dir", n.Dir} })
	}
	c.AwaitConverged()
	for _, n := range c.Nodes() {
		n.OwnSeeds = true
		for _, peer := range c.Nodes() {
			testkit.Eventually(t, testkit.Timeout, n.Name+" saves the address of "+peer.Name, func() bool {
				text, _ := os.ReadFile(filepath.Join(n.Dir, "peers.json")) // It may not exist yet.
				return peer == n || strings.Contains(string(text), peer.Addr)
			})
		}
	}
	return c
}

// TestDataDirRejoins kills one of three daemons and restarts it without --join. It must rejoin and
// own the same keys as before.
func TestDataDirRejoins(t *testing.T) {
	c := startWithDataDirs(t, 3)
	keys := fixture.Keys(1000)
	before := fixture.Owners(t, c.Node(1).Client(), keys)
	c.Node(0).Kill()
	c.Node(0).Start()
	took := c.AwaitConverged()
	after, served := fixture.Owners(t, c.Node(1).Client(), keys), 0
	cl := c.Node(2).Client()
	for _, key := range keys {
		if after[key] != before[key] {
			t.Fatalf("%s belongs to %s, and did to %s", key, after[key], before[key])
		}
		if before[key] != "node-1" {
			continue
		}
		if by, err := echo(t.Context(), cl, key); err != nil || by != "node-1" {
			t.Fatalf("%s was answered by %q, %v", key, by, err)
		}
		served++
	}
	if served == 0 {
		t.Error("it owns nothing")
	}
	t.Logf("kill -9 and restart without --join: agreed after %v, %d keys served by it", took.Round(time.Millisecond), served)
}

// TestDataDirWholeCluster kills all three nodes and restarts them without --join. They must form
// one cluster. The first must not bootstrap a cluster of its own, and must log which members it is
// waiting for.
func TestDataDirWholeCluster(t *testing.T) {
	c := startWithDataDirs(t, 3)
	for _, p := range c.Nodes() {
		p.Kill()
	}
	first := c.Node(0)
	first.Start()
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		return strings.Contains(first.Log.String(), "failed to join any known peer")
	},
		func() string { return "the first does not say that it looks for the others:\n" + first.Log.String() })
	if r, err := first.Ping(); err != nil || r.Ready || !strings.Contains(r.Why, "one of the 2 peers in "+c.Node(0).Dir) {
		t.Errorf("the first alone says %+v, %v", r, err)
	}
	c.Node(1).Start()
	c.Node(2).Start()
	took := c.AwaitConverged()
	t.Logf("kill -9 of all three, restart without --join: one cluster after %v", took.Round(time.Millisecond))

	for _, p := range c.Nodes() {
		p.Kill()
	}
	for i := range c.Nodes() {
		c.Node(i).Start()
	}
	took = c.AwaitConverged()
	t.Logf("the same, all three at once: one cluster after %v", took.Round(time.Millisecond))
}

// TestDataDirStoppedTogether stops all three daemons gracefully at once. They must still remember
// each other.
func TestDataDirStoppedTogether(t *testing.T) {
	c := startWithDataDirs(t, 3)
	for _, p := range c.Nodes() {
		p.Signal(syscall.SIGINT)
	}
	for i, p := range c.Nodes() {
		if status := p.Wait(); status != 0 {
			t.Errorf("%s exited with status %d", p.Name, status)
		}
		c.Node(i).Start()
	}
	c.AwaitConverged()
}

// TestDataDirRefuses starts a second process in a directory that is in use, and one with another
// name in a directory that is free.
func TestDataDirRefuses(t *testing.T) {
	c := startWithDataDirs(t, 2)
	second := fixture.StartNode(t, "node-2", fixture.FreeAddr(t), "--data-dir", c.Node(1).Dir)
	if status := second.Wait(); status != 1 {
		t.Errorf("the second process exited with status %d, want 1", status)
	}
	inUse := fmt.Sprintf("%s is in use by process %d", c.Node(1).Dir, c.Node(1).PID())
	if log := second.Log.String(); !strings.Contains(log, inUse) {
		t.Errorf("the second process does not say %q:\n%s", inUse, log)
	}
	testkit.TargetAtMost(t, "the members still agree", c.AwaitConverged(), time.Second)

	c.Node(1).Kill()
	other := fixture.StartNode(t, "other", c.Node(1).Addr, "--data-dir", c.Node(1).Dir)
	if status := other.Wait(); status != 1 {
		t.Errorf("another name exited with status %d, want 1", status)
	}
	if log := other.Log.String(); !strings.Contains(log, "node-2") || !strings.Contains(log, "start it with --name node-2") {
		t.Errorf("another name is refused without saying what to do:\n%s", log)
	}
	c.Node(1).Start()
	c.AwaitConverged()
}
