//go:build process

package proctest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// firstAndOthers starts a first node without seeds, and others that join through it.
func (l *netCluster) firstAndOthers(args ...string) (first *process, others []*process) {
	l.t.Helper()
	first = l.daemon(l.hosts[0], "node-1", args...)
	for i, h := range l.hosts[1:] {
		others = append(others, l.daemon(h, fmt.Sprintf("node-%d", i+2), "--join", l.hosts[0].addr()))
	}
	l.waitConverged(append(others, first)...)
	return first, others
}

// The first node, started without seeds, is killed and restarted with the same command line. It
// must not be ready before it has found the others.
func TestJoiningFirstRestarts(t *testing.T) {
	for _, tt := range []struct {
		situation string
		size      int
		args      func(*testing.T) []string
		leave     bool
	}{
		{"the first node restarts, 3 nodes", 3, nil, false},
		{"the first node restarts, 5 nodes", 5, nil, false},
		{"the first node restarts, its only seed is itself", 3, func(*testing.T) []string { return []string{"--join", "10.77.0.1:7101"} }, false},
		{"the first node leaves and is started again", 3, nil, true},
		{"the first node restarts, with --data-dir", 3, func(t *testing.T) []string { return []string{"--data-dir", t.TempDir()} }, false},
	} {
		t.Run(tt.situation, func(t *testing.T) {
			l := newNetCluster(t, tt.size)
			var args []string
			if tt.args != nil {
				args = tt.args(t)
			}
			first, others := l.firstAndOthers(args...)
			if tt.leave {
				first.terminate(t)
			} else {
				first.kill()
			}
			began := time.Now()
			first = l.daemon(l.hosts[0], "node-1", args...)
			l.waitConverged(append(others, first)...)
			took := time.Since(began)
			if log := first.log.String(); strings.Contains(log, "bootstrapping a new cluster") || !strings.Contains(log, fmt.Sprintf(`"members":%d`, tt.size)) {
				t.Errorf("it was ready before it had found the others:\n%s", log)
			}
			testkit.TargetAtMost(t, tt.situation, took, 5*time.Second)
		})
	}
}

// Three nodes use one DNS name for all seeds. It resolves to the addresses of all of them, in the
// least convenient order for each node.
func TestJoiningOneName(t *testing.T) {
	l := newNetCluster(t, 3)
	l.name("mesh.test", l.hosts...)
	began := time.Now()
	var members []*process
	for i, h := range l.hosts {
		members = append(members, l.daemon(h, fmt.Sprintf("node-%d", i+1), "--join", "mesh.test:7101"))
	}
	l.waitConverged(members...)
	testkit.TargetAtMost(t, "three nodes by one name, own addresses included", time.Since(began), 3*time.Second)
	for _, p := range members {
		if strings.Contains(p.log.String(), "bootstrapping a new cluster") {
			t.Errorf("%s founded a cluster:\n%s", p.name, p.log)
		}
	}
}

// Three nodes use a virtual address as their seed. Any of them may answer there, often the node
// that asks.
func TestJoiningVirtualAddress(t *testing.T) {
	l := newNetCluster(t, 3)
	const virtual = "10.77.0.200"
	for i, h := range l.hosts {
		next := l.hosts[(i+1)%len(l.hosts)]
		for _, to := range []struct {
			*host
			odds string
		}{{h, "0.5"}, {next, "0.5"}, {l.hosts[(i+2)%len(l.hosts)], "1"}} {
			l.run("ip", "netns", "exec", h.ns, "iptables", "-t", "nat", "-A", "OUTPUT", "-d", virtual, "-p", "tcp",
				"-m", "statistic", "--mode", "random", "--probability", to.odds, "-j", "DNAT", "--to-destination", to.addr())
		}
	}
	began := time.Now()
	var members []*process
	for i, h := range l.hosts {
		members = append(members, l.daemon(h, fmt.Sprintf("node-%d", i+1), "--join", virtual+":7101"))
	}
	l.waitConverged(members...)
	testkit.TargetAtMost(t, "three nodes by a virtual address that leads to themselves", time.Since(began), 5*time.Second)
	for _, p := range members {
		if strings.Contains(p.log.String(), "bootstrapping a new cluster") {
			t.Errorf("%s founded a cluster:\n%s", p.name, p.log)
		}
	}
}

// Both seeds of a cluster leave, and start again at once. They find each other first, and must not
// be ready before they have found the others.
func TestJoiningSeedsRestart(t *testing.T) {
	l := newNetCluster(t, 4)
	start := func(i int) *process {
		return l.daemon(l.hosts[i], fmt.Sprint("node-", i+1), "--join", l.hosts[0].addr()+","+l.hosts[1].addr())
	}
	members := []*process{start(0), start(1), start(2), start(3)}
	l.waitConverged(members...)
	members[0].terminate(t)
	members[1].terminate(t)
	began := time.Now()
	members[0], members[1] = start(0), start(1)
	l.waitConverged(members...)
	testkit.TargetAtMost(t, "both seeds restart together", time.Since(began), 5*time.Second)
	for _, p := range members[:2] {
		for line := range strings.Lines(p.log.String()) {
			if strings.Contains(line, `"message":"ready"`) && strings.Contains(line, `"members":2`) {
				t.Errorf("%s was ready before it had found the others:\n%s", p.name, p.log)
			}
		}
	}
}

// Two clusters use the default name, and a node of one gets an address that a node of the other has
// persisted. They must not merge.
func TestJoiningAddressReused(t *testing.T) {
	l, dir := newNetCluster(t, 3), t.TempDir()
	ours := []*process{
		l.daemon(l.hosts[0], "ours-1", "--bootstrap"),
		l.daemon(l.hosts[1], "ours-2", "--join", l.hosts[0].addr(), "--data-dir", dir),
	}
	l.waitConverged(ours...)
	ours[1].terminate(t)
	ours[0].kill()
	theirs := []*process{l.daemon(l.hosts[0], "theirs-1", "--bootstrap"), l.daemon(l.hosts[2], "theirs-2", "--join", l.hosts[0].addr())}
	l.waitConverged(theirs...)
	back := l.daemon(l.hosts[1], "ours-2", "--data-dir", dir)
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return strings.Contains(back.log.String(), "if it is another cluster") }, back.log.String)
	testkit.TargetAtMost(t, "the members still agree", l.waitConverged(theirs...), 5*time.Second)
}
