//go:build process && linux

package joining

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

// cluster starts a node on each of the first count hosts and waits for them to converge.
func (l *lan) cluster(count int, args ...string) []*fixture.Node {
	l.t.Helper()
	var members []*fixture.Node
	for i := range count {
		some := slices.Clip(args)
		if i > 0 {
			some = append(some, "--join", l.hosts[0].Addr())
		}
		members = append(members, startOn(l.hosts[i], fmt.Sprintf("node-%d", i+1), some...))
	}
	fixture.AwaitConverged(l.t, members...)
	return members
}

// membersOf returns what a process knows about the members, by name.
func (l *lan) membersOf(p *fixture.Node) map[string]admin.MemberInfo {
	l.t.Helper()
	all := fixture.DecodeJSON[[]struct {
		admin.MemberInfo
		Boot string `json:"boot"` // a number in MemberInfo
	}](l.t, p.MustRun("members -o json"))
	by := map[string]admin.MemberInfo{}
	for _, m := range all {
		by[m.Name] = m.MemberInfo
	}
	return by
}

// alive returns the number of live members that a process knows.
func (l *lan) alive(p *fixture.Node) int {
	l.t.Helper()
	r, err := p.Ping()
	if err != nil {
		l.t.Fatal(err)
	}
	return r.Members
}

// observers starts one process with count observer nodes on the last host.
func (l *lan) observers(name string, port, count int) *fixture.Process {
	l.t.Helper()
	h := l.hosts[len(l.hosts)-1]
	args := h.Command(fixture.Worker(l.t, "worker"), "observers", "-name", name, "-bind", fmt.Sprint(h.IP, ":", port), "-join", l.hosts[0].Addr(), "-nodes", fmt.Sprint(count))
	return fixture.Spawn(l.t, name, append([]string{"env", "GOMAXPROCS=1"}, args...)...)
}

// 120 members have crashed. They have expired from gossip, but each node still has their addresses.
// A partition must heal as fast as it would without them.
func TestJoiningWithManyDeadMembers(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 5)
		all := l.cluster(4)
		// They die twenty at a time, because four nodes would take minutes to detect all deaths at
		// once.
		var groups []*fixture.Process
		for i := range 6 {
			groups = append(groups, l.observers(fmt.Sprintf("observer-%d", i+1), 7200+100*i, 20))
		}
		for _, p := range groups {
			testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return strings.Contains(p.Log.String(), "joined") }, p.Log.String)
		}
		for i, p := range groups {
			p.Kill()
			left := len(all) + 20*(len(groups)-1-i)
			testkit.EventuallyWithReason(t, 2*testkit.Timeout, func() bool {
				return !slices.ContainsFunc(all, func(p *fixture.Node) bool { return l.alive(p) > left })
			}, func() string { return "the dead are not noticed" })
		}
		fixture.AwaitConverged(l.t, all...)
		heal := fault.Partition(all[:2], all[2:])
		fixture.AwaitConverged(l.t, all[:2]...)
		fixture.AwaitConverged(l.t, all[2:]...)
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
			return !slices.ContainsFunc(all, func(p *fixture.Node) bool { return len(l.membersOf(p)) > 2 })
		}, func() string { return "gossip has not forgotten the dead" })
		heal()
		testkit.TargetAtMost(t, "a cut heals, with 120 members that have crashed", fixture.AwaitConverged(l.t, all...), 20*time.Second)
	})
}

// Where UDP is blocked, all members must still learn of a join and a leave soon. The members
// command must report the problem.
func TestJoiningTCPOnly(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 5)
		all := l.cluster(4)
		for _, h := range l.hosts {
			h.Drop("INPUT -i eth0 -p udp")
		}
		began := time.Now()
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
			return l.membersOf(all[1])["node-1"].Reach == adminrpc.ReachTCP
		}, func() string { return fmt.Sprint(l.membersOf(all[1])) })
		testkit.TargetAtMost(t, "UDP blocked: members says so", time.Since(began), 10*time.Second)
		last := startOn(l.hosts[4], "node-5", "--join", l.hosts[0].Addr())
		testkit.TargetAtMost(t, "UDP blocked: a join is known to all", fixture.AwaitConverged(l.t, append(all, last)...), 10*time.Second)
		last.Signal(syscall.SIGTERM)
		testkit.TargetAtMost(t, "UDP blocked: a leave is known to all", fixture.AwaitConverged(l.t, all...), 10*time.Second)
		for _, p := range all {
			if n := strings.Count(p.Log.String(), "members are reachable by TCP but not UDP"); n > 3 {
				t.Errorf("%s said %d times that UDP is blocked", p.Name, n)
			}
		}
	})
}

// If TCP is blocked between two members, both must stay members, and each must report that its
// calls do not reach the other.
func TestJoiningUDPOnly(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 3)
		all := l.cluster(3)
		heal := fault.Together(l.hosts[1].Drop("INPUT -p tcp -s "+l.hosts[0].IP), l.hosts[0].Drop("INPUT -p tcp -s "+l.hosts[1].IP))
		began := time.Now()
		reach := func() bool {
			return l.membersOf(all[0])["node-2"].Reach == adminrpc.ReachUDP && l.membersOf(all[1])["node-1"].Reach == adminrpc.ReachUDP
		}
		testkit.EventuallyWithReason(t, testkit.Timeout, reach, func() string { return fmt.Sprint(l.membersOf(all[0]), l.membersOf(all[1])) })
		testkit.TargetAtMost(t, "TCP blocked between two: members says so", time.Since(began), 5*time.Second)
		if r := l.membersOf(all[2])["node-1"].Reach; r != adminrpc.ReachOK {
			t.Errorf("the third reaches the first: %q", r)
		}
		heal()
		fixture.AwaitConverged(l.t, all...)
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
			return l.membersOf(all[0])["node-2"].Reach == adminrpc.ReachOK && l.membersOf(all[1])["node-1"].Reach == adminrpc.ReachOK
		}, func() string { return fmt.Sprint(l.membersOf(all[0]), l.membersOf(all[1])) })
	})
}

// A member leaves while another is frozen. When the frozen one resumes, it still lists the departed
// member. No node may readmit that member, and the remaining three must converge.
func TestJoiningFrozenLeaver(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 4)
		all := l.cluster(4, "--profile", "local")
		leaver, frozen := all[2], all[3]
		frozen.Signal(syscall.SIGSTOP)
		fixture.AwaitConverged(l.t, all[:3]...)
		gone := func(name string) {
			testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
				_, a := l.membersOf(all[0])[name]
				_, b := l.membersOf(all[1])[name]
				return !a && !b
			}, func() string { return "gossip has not forgotten " + name })
		}
		heal := frozen.Host.Drop("INPUT -i eth0") // or packets would queue until it resumes
		gone(frozen.Name)
		leaver.Signal(syscall.SIGTERM)
		fixture.AwaitConverged(l.t, all[:2]...)
		gone(leaver.Name)
		heal()
		frozen.Signal(syscall.SIGCONT)
		var listed time.Duration
		for began, last := time.Now(), time.Now(); time.Since(began) < 15*time.Second; last = time.Now() {
			seen := slices.ContainsFunc(all[:2], func(p *fixture.Node) bool { return l.membersOf(p)[leaver.Name].Share > 0 })
			if seen {
				listed += time.Since(last)
			}
		}
		if listed > 0 {
			t.Errorf("after the thaw, the member that left was an owner for %v", listed)
		}
		fixture.AwaitConverged(l.t, all[0], all[1], frozen)
	})
}
