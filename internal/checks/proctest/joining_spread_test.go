//go:build process

package proctest

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/node"
)

// block drops packets of a protocol that arrive at the given hosts, either from all others or from
// one.
func (l *netCluster) block(protocol string, from *host, hosts ...*host) {
	l.t.Helper()
	for _, h := range hosts {
		args := []string{"netns", "exec", h.ns, "iptables", "-A", "INPUT", "-i", "eth0", "-p", protocol}
		if from != nil {
			args = append(args, "-s", from.ip)
		}
		l.run("ip", append(args, "-j", "DROP")...)
	}
}

// cluster starts a node on each of the first count hosts and waits for them to converge.
func (l *netCluster) cluster(count int, args ...string) []*process {
	l.t.Helper()
	var members []*process
	for i := range count {
		some := slices.Clip(args)
		if i > 0 {
			some = append(some, "--join", l.hosts[0].addr())
		}
		members = append(members, l.daemon(l.hosts[i], fmt.Sprintf("node-%d", i+1), some...))
	}
	l.waitConverged(members...)
	return members
}

// members returns what a process knows about the members, by name.
func (l *netCluster) members(p *process) map[string]admin.MemberInfo {
	l.t.Helper()
	var all []struct {
		admin.MemberInfo
		Boot string `json:"boot"` // a number in MemberInfo
	}
	if err := l.query(p, &all, "members"); err != nil {
		l.t.Fatal(err)
	}
	by := map[string]admin.MemberInfo{}
	for _, m := range all {
		by[m.Name] = m.MemberInfo
	}
	return by
}

// alive returns the number of live members that a process knows.
func (l *netCluster) alive(p *process) int {
	l.t.Helper()
	r, err := l.ping(p)
	if err != nil {
		l.t.Fatal(err)
	}
	return r.Members
}

// observers starts one process with count observer nodes on the last host.
func (l *netCluster) observers(name string, port, count int) *process {
	l.t.Helper()
	h := l.hosts[len(l.hosts)-1]
	p := &process{name: name, log: &testkit.Log{}, done: make(chan struct{})}
	p.cmd = exec.Command("ip", "netns", "exec", h.ns, worker, "observers", "-name", name,
		"-bind", fmt.Sprintf("%s:%d", h.ip, port), "-join", l.hosts[0].addr(),
		"-cluster", node.DefaultCluster, "-nodes", fmt.Sprint(count))
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	p.launch(l.t)
	return p
}

// 120 members have crashed. They have expired from gossip, but each node still has their addresses.
// A partition must heal as fast as it would without them.
func TestJoiningWithManyDeadMembers(t *testing.T) {
	l := newNetCluster(t, 5)
	all := l.cluster(4)
	// They die twenty at a time, because four nodes would take minutes to detect all deaths at
	// once.
	var groups []*process
	for i := range 6 {
		groups = append(groups, l.observers(fmt.Sprintf("observer-%d", i+1), 7200+100*i, 20))
	}
	for _, p := range groups {
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return strings.Contains(p.log.String(), "joined") }, p.log.String)
	}
	for i, p := range groups {
		p.kill()
		left := len(all) + 20*(len(groups)-1-i)
		testkit.EventuallyWithReason(t, 2*testkit.Timeout, func() bool {
			return !slices.ContainsFunc(all, func(p *process) bool { return l.alive(p) > left })
		}, func() string { return "the dead are not noticed" })
	}
	l.waitConverged(all...)
	for _, a := range l.hosts[:2] {
		for _, b := range l.hosts[2:4] {
			l.cut(a, b)
		}
	}
	l.waitConverged(all[:2]...)
	l.waitConverged(all[2:]...)
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		return !slices.ContainsFunc(all, func(p *process) bool { return len(l.members(p)) > 2 })
	}, func() string { return "gossip has not forgotten the dead" })
	l.heal(l.hosts)
	testkit.TargetAtMost(t, "a cut heals, with 120 members that have crashed", l.waitConverged(all...), 20*time.Second)
}

// Where UDP is blocked, all members must still learn of a join and a leave soon. The members
// command must report the problem.
func TestJoiningTCPOnly(t *testing.T) {
	l := newNetCluster(t, 5)
	all := l.cluster(4)
	l.block("udp", nil, l.hosts...)
	began := time.Now()
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		return l.members(all[1])["node-1"].Reach == adminrpc.ReachTCP
	}, func() string { return fmt.Sprint(l.members(all[1])) })
	testkit.TargetAtMost(t, "UDP blocked: members says so", time.Since(began), 10*time.Second)
	last := l.daemon(l.hosts[4], "node-5", "--join", l.hosts[0].addr())
	testkit.TargetAtMost(t, "UDP blocked: a join is known to all", l.waitConverged(append(all, last)...), 10*time.Second)
	if err := last.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	testkit.TargetAtMost(t, "UDP blocked: a leave is known to all", l.waitConverged(all...), 10*time.Second)
	for _, p := range all {
		if n := strings.Count(p.log.String(), "members are reachable by TCP but not UDP"); n > 3 {
			t.Errorf("%s said %d times that UDP is blocked", p.name, n)
		}
	}
}

// If TCP is blocked between two members, both must stay members, and each must report that its
// calls do not reach the other.
func TestJoiningUDPOnly(t *testing.T) {
	l := newNetCluster(t, 3)
	all := l.cluster(3)
	l.block("tcp", l.hosts[0], l.hosts[1])
	l.block("tcp", l.hosts[1], l.hosts[0])
	began := time.Now()
	reach := func() bool {
		return l.members(all[0])["node-2"].Reach == adminrpc.ReachUDP && l.members(all[1])["node-1"].Reach == adminrpc.ReachUDP
	}
	testkit.EventuallyWithReason(t, testkit.Timeout, reach, func() string { return fmt.Sprint(l.members(all[0]), l.members(all[1])) })
	testkit.TargetAtMost(t, "TCP blocked between two: members says so", time.Since(began), 5*time.Second)
	if r := l.members(all[2])["node-1"].Reach; r != adminrpc.ReachOK {
		t.Errorf("the third reaches the first: %q", r)
	}
	l.heal(l.hosts)
	l.waitConverged(all...)
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		return l.members(all[0])["node-2"].Reach == adminrpc.ReachOK && l.members(all[1])["node-1"].Reach == adminrpc.ReachOK
	}, func() string { return fmt.Sprint(l.members(all[0]), l.members(all[1])) })
}

// A member leaves while another is frozen. When the frozen one resumes, it still lists the departed
// member. No node may readmit that member, and the remaining three must converge.
func TestJoiningFrozenLeaver(t *testing.T) {
	l := newNetCluster(t, 4)
	all := l.cluster(4, "--profile", "local")
	leaver, frozen := all[2], all[3]
	if err := frozen.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	l.waitConverged(all[:3]...)
	gone := func(name string) {
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
			_, a := l.members(all[0])[name]
			_, b := l.members(all[1])[name]
			return !a && !b
		}, func() string { return "gossip has not forgotten " + name })
	}
	for _, protocol := range []string{"udp", "tcp"} {
		l.block(protocol, nil, l.hosts[3]) // drop packets that would otherwise queue until it resumes
	}
	gone(frozen.name)
	if err := leaver.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	l.waitConverged(all[:2]...)
	gone(leaver.name)
	l.heal(l.hosts[3:])
	if err := frozen.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	var listed time.Duration
	for began, last := time.Now(), time.Now(); time.Since(began) < 15*time.Second; last = time.Now() {
		seen := slices.ContainsFunc(all[:2], func(p *process) bool { return l.members(p)[leaver.name].Share > 0 })
		if seen {
			listed += time.Since(last)
		}
	}
	if listed > 0 {
		t.Errorf("after the thaw, the member that left was an owner for %v", listed)
	}
	l.waitConverged(all[0], all[1], frozen)
}
