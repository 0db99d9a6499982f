//go:build process && linux

package joining

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// firstAndOthers starts a first node without seeds, and others that join through it.
func (l *lan) firstAndOthers(args ...string) (first *fixture.Node, others []*fixture.Node) {
	l.t.Helper()
	first = startOn(l.hosts[0], "node-1", args...)
	for i, h := range l.hosts[1:] {
		others = append(others, startOn(h, fmt.Sprintf("node-%d", i+2), "--join", l.hosts[0].Addr()))
	}
	fixture.AwaitConverged(l.t, append(others, first)...)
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
			fixture.InNetwork(t, func(network *fixture.Network) {
				l := newLAN(t, network, tt.size)
				var args []string
				if tt.args != nil {
					args = tt.args(t)
				}
				first, others := l.firstAndOthers(args...)
				if tt.leave {
					first.Terminate()
				} else {
					first.Kill()
				}
				began := time.Now()
				first = startOn(l.hosts[0], "node-1", args...)
				fixture.AwaitConverged(l.t, append(others, first)...)
				took := time.Since(began)
				if log := first.Log.String(); strings.Contains(log, "bootstrapping a new cluster") || !strings.Contains(log, fmt.Sprintf(`"members":%d`, tt.size)) {
					t.Errorf("it was ready before it had found the others:\n%s", log)
				}
				testkit.TargetAtMost(t, tt.situation, took, 5*time.Second)
			})
		})
	}
}

// Three nodes use one DNS name for all seeds. It resolves to the addresses of all of them, in the
// least convenient order for each node.
func TestJoiningOneName(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 3)
		l.resolve("mesh.test", l.hosts...)
		began := time.Now()
		var members []*fixture.Node
		for i, h := range l.hosts {
			members = append(members, startOn(h, fmt.Sprintf("node-%d", i+1), "--join", "mesh.test:7101"))
		}
		fixture.AwaitConverged(l.t, members...)
		testkit.TargetAtMost(t, "three nodes by one name, own addresses included", time.Since(began), 3*time.Second)
		for _, p := range members {
			if strings.Contains(p.Log.String(), "bootstrapping a new cluster") {
				t.Errorf("%s founded a cluster:\n%s", p.Name, p.Log)
			}
		}
	})
}

// Three nodes use a virtual address as their seed. Any of them may answer there, often the node
// that asks.
func TestJoiningVirtualAddress(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 3)
		const virtual = "10.77.0.200"
		for i, h := range l.hosts {
			next := l.hosts[(i+1)%len(l.hosts)]
			for _, to := range []struct {
				*fixture.Host
				odds string
			}{{h, "0.5"}, {next, "0.5"}, {l.hosts[(i+2)%len(l.hosts)], "1"}} {
				h.Shell(fmt.Sprintf("iptables -t nat -A OUTPUT -d %s -p tcp -m statistic --mode random --probability %s -j DNAT --to-destination %s", virtual, to.odds, to.Addr()))
			}
		}
		began := time.Now()
		var members []*fixture.Node
		for i, h := range l.hosts {
			members = append(members, startOn(h, fmt.Sprintf("node-%d", i+1), "--join", virtual+":7101"))
		}
		fixture.AwaitConverged(l.t, members...)
		testkit.TargetAtMost(t, "three nodes by a virtual address that leads to themselves", time.Since(began), 5*time.Second)
		for _, p := range members {
			if strings.Contains(p.Log.String(), "bootstrapping a new cluster") {
				t.Errorf("%s founded a cluster:\n%s", p.Name, p.Log)
			}
		}
	})
}

// Both seeds of a cluster leave, and start again at once. They find each other first, and must not
// be ready before they have found the others.
func TestJoiningSeedsRestart(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 4)
		startNode := func(i int) *fixture.Node {
			return startOn(l.hosts[i], fmt.Sprint("node-", i+1), "--join", l.hosts[0].Addr()+","+l.hosts[1].Addr())
		}
		members := []*fixture.Node{startNode(0), startNode(1), startNode(2), startNode(3)}
		fixture.AwaitConverged(l.t, members...)
		members[0].Terminate()
		members[1].Terminate()
		began := time.Now()
		members[0], members[1] = startNode(0), startNode(1)
		fixture.AwaitConverged(l.t, members...)
		testkit.TargetAtMost(t, "both seeds restart together", time.Since(began), 5*time.Second)
		for _, p := range members[:2] {
			for line := range strings.Lines(p.Log.String()) {
				if strings.Contains(line, `"message":"ready"`) && strings.Contains(line, `"members":2`) {
					t.Errorf("%s was ready before it had found the others:\n%s", p.Name, p.Log)
				}
			}
		}
	})
}

// Two clusters use the default name, and a node of one gets an address that a node of the other has
// persisted. They must not merge.
func TestJoiningAddressReused(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l, dir := newLAN(t, network, 3), t.TempDir()
		ours := []*fixture.Node{
			startOn(l.hosts[0], "ours-1", "--bootstrap"),
			startOn(l.hosts[1], "ours-2", "--join", l.hosts[0].Addr(), "--data-dir", dir),
		}
		fixture.AwaitConverged(l.t, ours...)
		ours[1].Terminate()
		ours[0].Kill()
		theirs := []*fixture.Node{startOn(l.hosts[0], "theirs-1", "--bootstrap"), startOn(l.hosts[2], "theirs-2", "--join", l.hosts[0].Addr())}
		fixture.AwaitConverged(l.t, theirs...)
		back := startOn(l.hosts[1], "ours-2", "--data-dir", dir)
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return strings.Contains(back.Log.String(), "if it is another cluster") }, back.Log.String)
		testkit.TargetAtMost(t, "the members still agree", fixture.AwaitConverged(l.t, theirs...), 5*time.Second)
	})
}
