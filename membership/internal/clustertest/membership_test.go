package clustertest

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/simnet"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport"
)

const seed = "10.0.0.1:7946"

// onHost returns the configuration of a member on a new host at 10.0.0.number, with the first host as its seed.
func onHost(network *simnet.Net, number byte, name string) (membership.Config, *simnet.Host) {
	addr := netip.AddrFrom4([4]byte{10, 0, 0, number})
	host := network.Host(fmt.Sprint("host", number), addr)
	return membership.Config{Name: name, Cluster: node.DefaultCluster, Bind: addr.String() + ":7946", Seeds: []string{seed}, Network: host.Boot(), Insecure: true}, host
}

// simulate runs test in virtual time, and then waits for the probes that memberlist leaves running.
func simulate(t *testing.T, test func(t *testing.T, network *simnet.Net)) {
	simtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		test(t, simnet.New(simnet.Config{Seed: 1}))
	})
}

func mustJoin(t *testing.T, cfg membership.Config) *membership.Cluster {
	t.Helper()
	c, err := membership.Join(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Stop)
	return c
}

func awaitNames(t *testing.T, timeout time.Duration, c *membership.Cluster, names ...string) {
	t.Helper()
	testkit.Eventually(t, timeout, fmt.Sprint(c.Snapshot().Self, " sees ", names), func() bool {
		return slices.Equal(c.Snapshot().Names(), names)
	})
}

func TestMembersWithoutNodeNoticeCrashAndLeave(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Net) {
		key := membership.GenerateKey()
		ca := testca.New(t)
		var members []*membership.Cluster
		var hosts []*simnet.Host
		for i, name := range []string{"a", "b", "c"} {
			cfg, host := onHost(network, byte(i+1), name)
			cfg.GossipKey = key
			cfg.TLS = testca.TLS(t, ca.Credentials(t, name))
			members = append(members, mustJoin(t, cfg))
			hosts = append(hosts, host)
		}
		for _, c := range members {
			awaitNames(t, 5*time.Second, c, "a", "b", "c")
		}

		hosts[2].PowerOff()
		for _, c := range members[:2] {
			awaitNames(t, membership.LAN.DetectionTime(3), c, "a", "b")
		}
		if err := members[1].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		awaitNames(t, time.Second, members[0], "a")
	})
}

func TestMembersRotateTheirSecret(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Net) {
		old, next := membership.FormatKey(membership.GenerateKey()), membership.FormatKey(membership.GenerateKey())
		withSecret := func(number byte, name, secret string) membership.Config {
			cfg, _ := onHost(network, number, name)
			cfg.Insecure, cfg.Cluster, cfg.Secret = false, "", secret
			return cfg
		}
		members := []*membership.Cluster{mustJoin(t, withSecret(1, "a", old)), mustJoin(t, withSecret(2, "b", old+" "+next))}
		for _, round := range []string{old + " " + next, next + " " + old, next} {
			for _, c := range members {
				if err := c.SetSecret(round); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				awaitNames(t, time.Millisecond, members[0], "a", "b")
			}
		}
		if _, err := membership.Join(t.Context(), withSecret(3, "late", old)); !errors.Is(err, transport.ErrSecret) {
			t.Errorf("a member with the old secret gets %v", err)
		}
		awaitNames(t, time.Second, mustJoin(t, withSecret(4, "c", next)), "a", "b", "c")
	})
}

// Each failed Join must free the port, or the next one could not bind it.
func TestJoinSaysWhyItFailed(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Net) {
		first, _ := onHost(network, 1, "a")
		mustJoin(t, first)
		valid, _ := onHost(network, 2, "b")

		embedded, _ := onHost(network, 3, "node")
		n, err := node.New(node.Config{Name: embedded.Name, Cluster: node.DefaultCluster, Bind: embedded.Bind, Network: embedded.Network, Insecure: true})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		for _, tt := range []struct {
			name string
			edit func(*membership.Config)
			want error
		}{
			{"no name", func(c *membership.Config) { c.Name = "" }, membership.ErrConfig},
			{"seed without port", func(c *membership.Config) { c.Seeds = []string{"10.0.0.1"} }, membership.ErrConfig},
			{"bind without port", func(c *membership.Config) { c.Bind = "10.0.0.1" }, membership.ErrConfig},
			{"TLS without key", func(c *membership.Config) { c.TLS = testca.TLS(t, testca.New(t).Credentials(t, "b")) }, membership.ErrConfig},
			{"no protection", func(c *membership.Config) { c.Insecure = false }, membership.ErrConfig},
			{"only a gossip key", func(c *membership.Config) { c.Insecure, c.GossipKey = false, membership.GenerateKey() }, membership.ErrConfig},
			{"insecure without a cluster", func(c *membership.Config) { c.Cluster = "" }, membership.ErrConfig},
			{"short key", func(c *membership.Config) { c.GossipKey = []byte("short") }, membership.ErrConfig},
			{"all interfaces", func(c *membership.Config) { c.Advertise = netip.MustParseAddrPort("0.0.0.0:7946") }, membership.ErrConfig},
			{"name taken", func(c *membership.Config) { c.Name = "a" }, membership.ErrNameTaken},
			{"other cluster", func(c *membership.Config) { c.Cluster = "other" }, membership.ErrClusterMismatch},
			{"other key", func(c *membership.Config) { c.GossipKey = membership.GenerateKey() }, membership.ErrGossipKeyMismatch},
			{"seed is a node", func(c *membership.Config) { c.Seeds = []string{embedded.Bind} }, membership.ErrProtocolMismatch},
			{"silent seed", func(c *membership.Config) { c.Seeds = []string{"10.0.0.9:7946"} }, context.DeadlineExceeded},
		} {
			cfg := valid
			tt.edit(&cfg)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			c, err := membership.Join(ctx, cfg)
			cancel()
			if !errors.Is(err, tt.want) {
				t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
			}
			if c != nil {
				c.Stop()
			}
		}
		awaitNames(t, time.Second, mustJoin(t, valid), "a", "b")
	})
}

func TestOnChangeMayBlockOrPanic(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Net) {
		first, _ := onHost(network, 1, "a")
		first.Seeds = append(first.Seeds, "10.0.0.2:7946")
		first.Bootstrap = true
		snapshots := make(chan *membership.Snapshot) // nobody reads it until both have joined
		first.OnChange = func(s *membership.Snapshot) {
			snapshots <- s
			panic("out of tea")
		}
		mustJoin(t, first)
		second, _ := onHost(network, 2, "b")
		mustJoin(t, second)
		for count := 0; count != 2; {
			count = len(testkit.Await(t, time.Minute, "a snapshot with both members", snapshots).Members)
		}
	})
}

func TestLabelsWithoutNode(t *testing.T) {
	simulate(t, func(t *testing.T, network *simnet.Net) {
		cfg, _ := onHost(network, 1, "a")
		cfg.Labels = map[string]string{"grpc": ":9095"}
		a := mustJoin(t, cfg)
		cfg, _ = onHost(network, 2, "b")
		b := mustJoin(t, cfg)
		if got := b.Snapshot().Members[0].Labels.Get("grpc"); got != ":9095" {
			t.Errorf("the label is %q", got)
		}
		if err := a.SetLabels(nil); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, time.Second, "the label is gone", func() bool { return b.Snapshot().Members[0].Labels == membership.Labels{} })
	})
}
