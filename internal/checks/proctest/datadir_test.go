//go:build process

package proctest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// dataDirCluster is a cluster of nodes with data directories. They restart without seeds.
type dataDirCluster struct {
	*cluster
	dirs  []string
	addrs []string
}

// startDataDirCluster starts n nodes and waits until each has persisted its peers.
func startDataDirCluster(t *testing.T, n int) *dataDirCluster {
	t.Helper()
	k := &dataDirCluster{cluster: &cluster{t: t}, addrs: freeAddrs(t, n)}
	for i, addr := range k.addrs {
		k.dirs = append(k.dirs, filepath.Join(t.TempDir(), "data"))
		k.add(fmt.Sprintf("node-%d", i+1), addr, "--data-dir", k.dirs[i])
	}
	k.waitConverged(n)
	k.written()
	return k
}

// written waits until every directory contains the addresses of all other members.
func (k *dataDirCluster) written() {
	k.t.Helper()
	var last string
	testkit.EventuallyWithReason(k.t, testkit.Timeout, func() bool {
		last = ""
		for i, dir := range k.dirs {
			text, err := os.ReadFile(filepath.Join(dir, "peers.json"))
			for j, addr := range k.addrs {
				if i != j && !strings.Contains(string(text), addr) {
					last = fmt.Sprintf("%s lacks %s: %s, %v", dir, addr, text, err)
				}
			}
		}
		return last == ""
	}, func() string { return last })
}

// startAgain restarts a member that has exited, without --join.
func (k *dataDirCluster) startAgain(i int) *process {
	k.t.Helper()
	p := start(k.t, fmt.Sprintf("node-%d", i+1), k.addrs[i], "--data-dir", k.dirs[i])
	k.members[i] = p
	return p
}

// TestDataDirRejoins kills one of three daemons and restarts it without --join. It must rejoin and
// own the same keys as before.
func TestDataDirRejoins(t *testing.T) {
	k := startDataDirCluster(t, 3)
	keys := keysOf(1000)
	before := owners(t, k.client(k.members[1]), keys)
	k.members[0].kill()
	k.startAgain(0)
	took := k.waitConverged(3)
	after, served := owners(t, k.client(k.members[1]), keys), 0
	cl := k.client(k.members[2])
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
	k := startDataDirCluster(t, 3)
	for _, p := range k.members {
		p.kill()
	}
	first := k.startAgain(0)
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		return strings.Contains(first.log.String(), "failed to join any known peer")
	},
		func() string { return "the first does not say that it looks for the others:\n" + first.log.String() })
	if r, err := first.ping(); err != nil || r.Ready || !strings.Contains(r.Why, "one of the 2 peers in "+k.dirs[0]) {
		t.Errorf("the first alone says %+v, %v", r, err)
	}
	k.startAgain(1)
	k.startAgain(2)
	took := k.waitConverged(3)
	t.Logf("kill -9 of all three, restart without --join: one cluster after %v", took.Round(time.Millisecond))

	for _, p := range k.members {
		p.kill()
	}
	for i := range k.members {
		k.startAgain(i)
	}
	took = k.waitConverged(3)
	t.Logf("the same, all three at once: one cluster after %v", took.Round(time.Millisecond))
}

// TestDataDirStoppedTogether stops all three daemons gracefully at once. They must still remember
// each other.
func TestDataDirStoppedTogether(t *testing.T) {
	k := startDataDirCluster(t, 3)
	for _, p := range k.members {
		if err := p.cmd.Process.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
	}
	for i, p := range k.members {
		if status := p.waitExit(t); status != 0 {
			t.Errorf("%s exited with status %d", p.name, status)
		}
		k.startAgain(i)
	}
	k.waitConverged(3)
}

// TestDataDirRefuses starts a second process in a directory that is in use, and one with another
// name in a directory that is free.
func TestDataDirRefuses(t *testing.T) {
	k := startDataDirCluster(t, 2)
	second := start(t, "node-2", freeAddrs(t, 1)[0], "--data-dir", k.dirs[1])
	if status := second.waitExit(t); status != 1 {
		t.Errorf("the second process exited with status %d, want 1", status)
	}
	inUse := fmt.Sprintf("%s is in use by process %d", k.dirs[1], k.members[1].cmd.Process.Pid)
	if log := second.log.String(); !strings.Contains(log, inUse) {
		t.Errorf("the second process does not say %q:\n%s", inUse, log)
	}
	testkit.TargetAtMost(t, "the members still agree", k.waitConverged(2), time.Second)

	k.members[1].kill()
	other := start(t, "other", k.addrs[1], "--data-dir", k.dirs[1])
	if status := other.waitExit(t); status != 1 {
		t.Errorf("another name exited with status %d, want 1", status)
	}
	if log := other.log.String(); !strings.Contains(log, "node-2") || !strings.Contains(log, "start it with --name node-2") {
		t.Errorf("another name is refused without saying what to do:\n%s", log)
	}
	k.startAgain(1)
	k.waitConverged(2)
}
