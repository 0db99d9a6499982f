//go:build process && linux

package joining

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/tests/fixture"
)

// startAt starts a daemon on a host, with a listen address of the test's choice.
func startAt(h *fixture.Host, name, bind string, args ...string) *fixture.Node {
	return h.StartNode(name, append([]string{"--bind", bind}, args...)...)
}

func wantAddr(t *testing.T, n *fixture.Node, want string) {
	t.Helper()
	if !strings.Contains(n.Log.String(), fmt.Sprintf(`"addr":%q,"bind"`, want)) {
		t.Errorf("%s does not advertise %s:\n%s", n.Name, want, n.Log)
	}
}

func TestJoiningEachFormOfAnAddress(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 2)
		dns := l.serveDNS(fixture.TestIP)
		first, second := l.hosts[0], l.hosts[1]
		first.Shell("ip addr add fd77::1/64 dev eth0 nodad")
		second.Shell("ip addr add fd77::2/64 dev eth0 nodad")
		dns.publish("first.test.", first.IP)
		dns.publish("second.test.", second.IP)
		dns.publishSRV("_mesh._tcp.test.", "first.test.")
		seed := startAt(first, "seed", ":7101", "--bootstrap", "--advertise", "first.test:7101")
		c := fixture.NewCluster(t, fixture.Config{OwnSeeds: true})

		for i, form := range []string{
			"--seed " + first.Addr(),
			"--seed [fd77::1]:7101",
			"--seed dns+first.test:7101",
			"--seed dnssrv+_mesh._tcp.test",
			"--join missing.test:7101,first.test:7101",
			"--bind second.test:PORT --seed first.test:7101",
			"--bind :PORT --seed dnssrv+_mesh._tcp.test",
			"--bind [::]:PORT --seed first.test:7101 --advertise " + second.IP + ":PORT",
			"--bind 0.0.0.0:PORT --seed first.test:7101 --advertise second.test:PORT",
		} {
			t.Log(form)
			port := strconv.Itoa(7200 + i) // At the address of an earlier node, the seed would find this one by itself.
			n := c.AddWith(func(n *fixture.Node) {
				n.Host = second
				n.Addr = second.IP + ":" + port
				n.Flags = strings.Fields(strings.ReplaceAll(form, "PORT", port))
			})
			fixture.AwaitConverged(t, seed, n)
			wantAddr(t, n, n.Addr)
			n.Terminate()
		}
		for _, addr := range []string{"first.test:7101", "[fd77::1]:7101", "missing.test:7101," + first.Addr()} {
			args := second.Command(fixture.Meshnode(t), "members", "--addr", addr)
			fixture.MustExecute(t, args[0], args[1:]...)
		}
	})
}

func TestJoiningWithASilentFirstNameServer(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		const silentIP = "10.77.0.253"
		l := newLAN(t, network, 3)
		fixture.MustExecute(t, "ip", "addr", "add", silentIP+"/24", "dev", "br0")
		listenForDNS(t, silentIP)
		dns := l.serveDNS(silentIP, fixture.TestIP)
		dns.publish("first.test.", l.hosts[0].IP)
		dns.publishSRV("_mesh._tcp.test.", "first.test.")
		c := fixture.NewCluster(t, fixture.Config{OwnSeeds: true, Secret: membership.FormatKey(membership.GenerateKey())})
		for i, flag := range []string{"--bootstrap", "--seed=first.test:7101", "--seed=dnssrv+_mesh._tcp.test"} {
			c.AddWith(func(n *fixture.Node) {
				n.Host = l.hosts[i]
				n.Addr = l.hosts[i].Addr()
				n.Flags = []string{flag}
			})
		}
		c.AwaitConverged()
	})
}

func TestJoiningWithAnAdvertisedNameThatIsLate(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 3)
		dns := l.serveDNS(fixture.TestIP)
		seed := l.hosts[0].StartNode("seed", "--bootstrap")
		dns.publish("stale.test.", "10.77.0.99")
		stale := startAt(l.hosts[1], "stale", ":7101", "--seed", seed.Addr, "--advertise", "stale.test:7101")
		late := startAt(l.hosts[2], "late", ":7101", "--seed", seed.Addr, "--advertise", "late.test:7101")
		stale.AwaitLog("advertised address is unreachable")
		late.AwaitLog("no such host")
		dns.publish("stale.test.", l.hosts[1].IP)
		dns.publish("late.test.", l.hosts[2].IP)
		fixture.AwaitConverged(t, seed, stale, late)
	})
}

// Debian's /etc/hosts gives the machine's own name the address 127.0.1.1.
func TestJoiningAdvertisesNoLoopbackAlias(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		l := newLAN(t, network, 1)
		l.serveDNS(fixture.TestIP)
		host := l.hosts[0]
		l.writeEtc("hosts", "127.0.1.1 both alias\n"+host.IP+" both\n")
		n := startAt(host, "both", ":7101", "--advertise", "both:7101")
		n.AwaitLog(`"listening"`)
		wantAddr(t, n, host.Addr())
		n.Terminate()

		n = startAt(host, "alias", ":7101", "--advertise", "alias:7101")
		if status := n.Wait(); status == 0 || !strings.Contains(n.Log.String(), "/etc/hosts") {
			t.Errorf("exit status %d:\n%s", status, n.Log)
		}
	})
}
