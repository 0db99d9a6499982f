//go:build process && linux

package joining

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// pair starts two members that know each other. The third host remains free for the test.
func (l *lan) pair() []*fixture.Node {
	l.t.Helper()
	first := startOn(l.hosts[0], "node-1")
	second := startOn(l.hosts[1], "node-2", "--join", l.hosts[0].Addr())
	fixture.AwaitConverged(l.t, first, second)
	return []*fixture.Node{first, second}
}

// A node that cannot be reached at its advertised address must be refused, and both sides must log
// what was tried. The members' tables must not change while it keeps trying.
func TestJoiningUnreachable(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 3)
		members := l.pair()
		before, err := members[0].Ping()
		if err != nil {
			t.Fatal(err)
		}
		h := l.hosts[2]
		for i, c := range []struct {
			situation string
			args      []string
			shut      bool
			outcome   string
			ends      bool
		}{
			{"--advertise of nobody, refused on both sides", []string{"--advertise", "10.77.0.250:7101"}, false, "no node of this cluster answers there", false},
			{"--advertise of a member, refused on both sides", []string{"--advertise", l.hosts[1].Addr()}, false, "another process answers there", false},
			{"its TCP port is shut, refused on both sides", nil, true, "no node of this cluster answers there", false},
			{"bound to 127.0.0.1 on another host, refused on both sides", []string{"--bind", "127.0.0.1:7101"}, false, "loopback address", true},
		} {
			reopen := func() {}
			if c.shut {
				reopen = h.Drop("INPUT -p tcp --dport 7101")
			}
			began := time.Now()
			p := startOn(h, fmt.Sprintf("late-%d", i), append(c.args, "--join", l.hosts[0].Addr())...)
			p.AwaitLog("seed rejected", c.outcome)
			members[0].AwaitLog("rejected a process", p.Name, c.outcome)
			testkit.TargetAtMost(t, c.situation, time.Since(began), 5*time.Second)
			if c.ends {
				if status := p.Wait(); status != 1 {
					t.Errorf("%s: exited with status %d", p.Name, status)
				}
			}
			p.Kill()
			reopen()
		}
		for _, p := range members {
			r, err := p.Ping()
			if err != nil || r.Fingerprint != before.Fingerprint || r.MembersDigest != before.MembersDigest || !r.Ready {
				t.Errorf("%s: %+v, %v; before %+v", p.Name, r, err, before)
			}
		}
	})
}

// If only UDP is blocked, the node must be admitted, and both sides must log the problem.
func TestJoiningByTCPAlone(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 3)
		members := l.pair()
		h := l.hosts[2]
		h.Drop("INPUT -p udp")
		p := startOn(h, "node-3", "--join", l.hosts[0].Addr())
		testkit.TargetAtMost(t, "a node whose UDP is shut is let in", fixture.AwaitConverged(l.t, append(members, p)...), 10*time.Second)
		testkit.TargetAtMost(t, "the log says why", p.AwaitLog("UDP is blocked between this node and a member"), 5*time.Second)
		testkit.TargetAtMost(t, "the log says why", members[0].AwaitLog("is reachable only by TCP"), 5*time.Second)
	})
}

// The nodes are bound to all addresses, on hosts that have the same address on one interface. They
// must advertise the address from which they reach their seeds.
func TestJoiningBoundToAll(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 3)
		var members []*fixture.Node
		began := time.Now()
		for i, h := range l.hosts {
			fixture.MustExecute(t, "ip", "-n", h.Namespace, "link", "set", "eth0", "down") // so that the other address comes first
			fixture.MustExecute(t, "ip", "-n", h.Namespace, "addr", "flush", "dev", "lo")
			fixture.MustExecute(t, "ip", "-n", h.Namespace, "addr", "add", "127.0.0.1/8", "dev", "lo")
			fixture.MustExecute(t, "ip", "-n", h.Namespace, "addr", "add", "10.0.2.15/24", "dev", "lo") // as on machines behind NAT
			fixture.MustExecute(t, "ip", "-n", h.Namespace, "link", "set", "eth0", "up")
			fixture.MustExecute(t, "ip", "-n", h.Namespace, "addr", "replace", h.IP+"/24", "dev", "eth0")
			p := startOn(h, fmt.Sprintf("node-%d", i+1), "--bind", "0.0.0.0:7101", "--join", l.hosts[0].Addr())
			p.AwaitLog("route to the seed " + l.hosts[0].Addr())
			members = append(members, p)
		}
		fixture.AwaitConverged(l.t, members...)
		testkit.TargetAtMost(t, "three nodes bound to 0.0.0.0, with a shared first address", time.Since(began), 10*time.Second)
	})
}

// A crash-looping process must be admitted, but from its second restart on it must own nothing for
// a while.
func TestJoiningCrashLoop(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 3)
		members := l.pair()
		h := l.hosts[2]
		args := []string{"--join", l.hosts[0].Addr()}
		p := startOn(h, "node-3", args...)
		fixture.AwaitConverged(l.t, append(members, p)...)
		for i := range 2 {
			p.Kill()
			p = startOn(h, "node-3", args...)
			if i == 0 {
				took := fixture.AwaitConverged(l.t, append(members, p)...) + awaitOwning(t, members[0], p.Name, true)
				testkit.TargetAtMost(t, "a node crashes once, and owns its share again", took, 5*time.Second)
			}
		}
		testkit.TargetAtMost(t, "the log says why", p.AwaitLog("this node is flapping"), 5*time.Second)
		took := fixture.AwaitConverged(l.t, append(members, p)...) // A demoted member is ready, and in the table.
		took += awaitOwning(t, members[0], p.Name, false)
		took += awaitOwning(t, members[0], p.Name, true)
		testkit.TargetAtMost(t, "a node crashes twice, and owns its share again", took, 15*time.Second)
		if took < 5*time.Second {
			t.Errorf("it owned its share again after %v; want about 10 s", took)
		}
	})
}

// awaitOwning waits until the observer's table gives the named member some keys, or none. It returns how long that took.
func awaitOwning(t *testing.T, observer *fixture.Node, name string, want bool) time.Duration {
	t.Helper()
	c := observer.Client()
	ownsKeys := func(m admin.MemberInfo) bool { return m.Name == name && m.Share > 0 }
	return testkit.Eventually(t, testkit.Timeout, fmt.Sprintf("%s owns keys: %v", name, want), func() bool {
		reply, err := admin.Members.Call(t.Context(), c, &admin.MembersRequest{}, rpc.Peer(observer.Name))
		return err == nil && slices.ContainsFunc(reply.Members, ownsKeys) == want
	})
}

// Two members advertise IPv6 addresses, the seed advertises IPv4, and the joining node has only
// IPv4. It must not join, and must log why, until it gets an IPv6 address.
func TestJoiningOnlyBySeed(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 4)
		startNode := func(i int, args ...string) *fixture.Node {
			return startOn(l.hosts[i], fmt.Sprint("node-", i+1), append(args, "--bind", "[::]:7101", "--join", l.hosts[0].Addr())...)
		}
		addIPv6 := func(i int) string {
			ip := fmt.Sprint("fd77::", i+1)
			fixture.MustExecute(t, "ip", "-n", l.hosts[i].Namespace, "addr", "add", ip+"/64", "dev", "eth0", "nodad")
			return "[" + ip + "]:7101"
		}
		addIPv6(0)
		members := []*fixture.Node{startNode(0, "--advertise", l.hosts[0].Addr(), "--bootstrap")}
		members = append(members, startNode(1, "--advertise", addIPv6(1)), startNode(2, "--advertise", addIPv6(2)))
		fixture.AwaitConverged(l.t, members...)

		p := startNode(3, "--advertise", l.hosts[3].Addr())
		const unreachable = "node-2 at [fd77::2]:7101, node-3 at [fd77::3]:7101"
		testkit.TargetAtMost(t, "a node without IPv6 among members with it says why it waits",
			p.AwaitLog("not joining until this node reaches most members", unreachable), 5*time.Second)
		if r, err := p.Ping(); err != nil || r.Ready || !strings.Contains(r.Why, unreachable) {
			t.Errorf("%s: %+v, %v", p.Name, r, err)
		}
		testkit.TargetAtMost(t, "the members still agree", fixture.AwaitConverged(l.t, members...), 5*time.Second)

		addIPv6(3)
		testkit.TargetAtMost(t, "it joins once it has an IPv6 address", fixture.AwaitConverged(l.t, append(members, p)...), 10*time.Second)
	})
}
