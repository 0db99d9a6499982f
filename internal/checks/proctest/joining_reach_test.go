//go:build process

package proctest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// waitForLog waits until a process has logged all of the given texts, and returns how long that took.
func waitForLog(t *testing.T, p *process, texts ...string) time.Duration {
	t.Helper()
	began := time.Now()
	for _, text := range texts {
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return strings.Contains(p.log.String(), text) },
			func() string { return fmt.Sprintf("%s does not log %q", p.name, text) })
	}
	return time.Since(began)
}

// pair starts two members that know each other. The third host remains free for the test.
func (l *netCluster) pair() []*process {
	l.t.Helper()
	first := l.daemon(l.hosts[0], "node-1")
	second := l.daemon(l.hosts[1], "node-2", "--join", l.hosts[0].addr())
	l.waitConverged(first, second)
	return []*process{first, second}
}

// A node that cannot be reached at its advertised address must be refused, and both sides must log
// what was tried. The members' tables must not change while it keeps trying.
func TestJoiningUnreachable(t *testing.T) {
	l := newNetCluster(t, 3)
	members := l.pair()
	before, err := l.ping(members[0])
	if err != nil {
		t.Fatal(err)
	}
	h := l.hosts[2]
	shut := []string{"netns", "exec", h.ns, "iptables", "-A", "INPUT", "-p", "tcp", "--dport", "7101", "-j", "DROP"}
	for i, c := range []struct {
		situation string
		args      []string
		shut      bool
		outcome   string
		ends      bool
	}{
		{"--advertise of nobody, refused on both sides", []string{"--advertise", "10.77.0.250:7101"}, false, "no node of this cluster answers there", false},
		{"--advertise of a member, refused on both sides", []string{"--advertise", l.hosts[1].addr()}, false, "another process answers there", false},
		{"its TCP port is shut, refused on both sides", nil, true, "no node of this cluster answers there", false},
		{"bound to 127.0.0.1 on another host, refused on both sides", []string{"--bind", "127.0.0.1:7101"}, false, "loopback address", true},
	} {
		if c.shut {
			l.virtualNetwork.run("ip", shut...)
		}
		began := time.Now()
		p := l.daemon(h, fmt.Sprintf("late-%d", i), append(c.args, "--join", l.hosts[0].addr())...)
		waitForLog(t, p, "seed rejected", c.outcome)
		waitForLog(t, members[0], "rejected a process", p.name, c.outcome)
		testkit.TargetAtMost(t, c.situation, time.Since(began), 5*time.Second)
		if c.ends {
			if status := p.waitExit(t); status != 1 {
				t.Errorf("%s: exited with status %d", p.name, status)
			}
		}
		p.kill()
		if c.shut {
			l.heal(l.hosts)
		}
	}
	for _, p := range members {
		r, err := l.ping(p)
		if err != nil || r.Fingerprint != before.Fingerprint || r.MembersDigest != before.MembersDigest || !r.Ready {
			t.Errorf("%s: %+v, %v; before %+v", p.name, r, err, before)
		}
	}
}

// If only UDP is blocked, the node must be admitted, and both sides must log the problem.
func TestJoiningByTCPAlone(t *testing.T) {
	l := newNetCluster(t, 3)
	members := l.pair()
	h := l.hosts[2]
	l.virtualNetwork.run("ip", "netns", "exec", h.ns, "iptables", "-A", "INPUT", "-p", "udp", "-j", "DROP")
	p := l.daemon(h, "node-3", "--join", l.hosts[0].addr())
	testkit.TargetAtMost(t, "a node whose UDP is shut is let in", l.waitConverged(append(members, p)...), 10*time.Second)
	testkit.TargetAtMost(t, "the log says why", waitForLog(t, p, "UDP is blocked between this node and a member"), 5*time.Second)
	testkit.TargetAtMost(t, "the log says why", waitForLog(t, members[0], "is reachable only by TCP"), 5*time.Second)
}

// The nodes are bound to all addresses, on hosts that have the same address on one interface. They
// must advertise the address from which they reach their seeds.
func TestJoiningBoundToAll(t *testing.T) {
	l := newNetCluster(t, 3)
	var members []*process
	began := time.Now()
	for i, h := range l.hosts {
		l.virtualNetwork.run("ip", "-n", h.ns, "link", "set", "eth0", "down") // so that the other address comes first
		l.virtualNetwork.run("ip", "-n", h.ns, "addr", "flush", "dev", "lo")
		l.virtualNetwork.run("ip", "-n", h.ns, "addr", "add", "127.0.0.1/8", "dev", "lo")
		l.virtualNetwork.run("ip", "-n", h.ns, "addr", "add", "10.0.2.15/24", "dev", "lo") // as on machines behind NAT
		l.virtualNetwork.run("ip", "-n", h.ns, "link", "set", "eth0", "up")
		l.virtualNetwork.run("ip", "-n", h.ns, "addr", "replace", h.ip+"/24", "dev", "eth0")
		p := l.daemon(h, fmt.Sprintf("node-%d", i+1), "--bind", "0.0.0.0:7101", "--join", l.hosts[0].addr())
		waitForLog(t, p, "route to the seed "+l.hosts[0].addr())
		members = append(members, p)
	}
	l.waitConverged(members...)
	testkit.TargetAtMost(t, "three nodes bound to 0.0.0.0, with a shared first address", time.Since(began), 10*time.Second)
}

// A crash-looping process must be admitted, but from its second restart on it must own nothing for
// a while.
func TestJoiningCrashLoop(t *testing.T) {
	l := newNetCluster(t, 3)
	members := l.pair()
	h := l.hosts[2]
	args := []string{"--join", l.hosts[0].addr()}
	p := l.daemon(h, "node-3", args...)
	l.waitConverged(append(members, p)...)
	for i := range 2 {
		p.kill()
		p = l.daemon(h, "node-3", args...)
		if i == 0 {
			testkit.TargetAtMost(t, "a node crashes once, and owns its share again", l.waitConverged(append(members, p)...), 5*time.Second)
		}
	}
	testkit.TargetAtMost(t, "the log says why", waitForLog(t, p, "this node is flapping"), 5*time.Second)
	took := l.waitConverged(append(members, p)...)
	testkit.TargetAtMost(t, "a node crashes twice, and owns its share again", took, 15*time.Second)
	if took < 5*time.Second {
		t.Errorf("it owned its share again after %v; want about 10 s", took)
	}
}

// Two members advertise IPv6 addresses, the seed advertises IPv4, and the joining node has only
// IPv4. It must not join, and must log why, until it gets an IPv6 address.
func TestJoiningOnlyBySeed(t *testing.T) {
	l := newNetCluster(t, 4)
	start := func(i int, args ...string) *process {
		return l.daemon(l.hosts[i], fmt.Sprint("node-", i+1), append(args, "--bind", "[::]:7101", "--join", l.hosts[0].addr())...)
	}
	addIPv6 := func(i int) string {
		ip := fmt.Sprint("fd77::", i+1)
		l.virtualNetwork.run("ip", "-n", l.hosts[i].ns, "addr", "add", ip+"/64", "dev", "eth0", "nodad")
		return "[" + ip + "]:7101"
	}
	addIPv6(0)
	members := []*process{start(0, "--advertise", l.hosts[0].addr(), "--bootstrap")}
	members = append(members, start(1, "--advertise", addIPv6(1)), start(2, "--advertise", addIPv6(2)))
	l.waitConverged(members...)

	p := start(3, "--advertise", l.hosts[3].addr())
	const unreachable = "node-2 at [fd77::2]:7101, node-3 at [fd77::3]:7101"
	testkit.TargetAtMost(t, "a node without IPv6 among members with it says why it waits",
		waitForLog(t, p, "not joining until this node reaches most members", unreachable), 5*time.Second)
	if r, err := l.ping(p); err != nil || r.Ready || !strings.Contains(r.Why, unreachable) {
		t.Errorf("%s: %+v, %v", p.name, r, err)
	}
	testkit.TargetAtMost(t, "the members still agree", l.waitConverged(members...), 5*time.Second)

	addIPv6(3)
	testkit.TargetAtMost(t, "it joins once it has an IPv6 address", l.waitConverged(append(members, p)...), 10*time.Second)
}
