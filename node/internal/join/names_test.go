package join_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/transport"
)

func TestWrapperOfANetworkKeepsSRVRecords(t *testing.T) {
	run(t, func(_ *testing.T, c *cluster) {
		c.Start("a")
		c.publishSRV("_mesh", 0, "a.test")
		c.publish("a.test", 0, "a")
		b := c.Start("b", seeds("dnssrv+_mesh"), func(cfg *node.Config) {
			network := cfg.Network.(simhook.Network)
			network.Network = struct{ transport.Network }{network.Network}
			cfg.Network = network
		})
		c.wantMembers(b, 2)
	})
}

func TestNodeJoinsThroughSlowDNS(t *testing.T) {
	for name, test := range map[string]struct {
		seed  string
		delay time.Duration
		want  time.Duration
	}{
		"second server":      {"peers.test:7101", secondServer, secondServer},
		"search list":        {"peers.test:7101", 4 * secondServer, 4 * secondServer},
		"SRV, second server": {"dnssrv+_mesh", secondServer, 2 * secondServer},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				c.Start("a")
				c.publish("peers.test", test.delay, "a", "b")
				c.publishSRV("_mesh", test.delay, "a.test", "b.test")
				c.publish("a.test", test.delay, "a")
				c.publish("b.test", 0, "b") // A host knows its own name.
				began := time.Now()
				c.wantMembers(c.Start("b", seeds(test.seed)), 2)
				if took := time.Since(began); took > test.want+time.Second {
					t.Errorf("Start took %v, and the lookups %v", took, test.want)
				}
				if test.want == secondServer {
					c.wantNoWarning("b")
				}
			})
		})
	}
}

func TestSilentNamesDoNotDelayStart(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.Start("a")
		c.publish("one.test", never)
		c.publish("two.test", never)
		c.publish("a.test", 0, "a")
		began := time.Now()
		c.wantMembers(c.Start("b", seeds("one.test:7101", "dnssrv+two.test", "a.test:7101")), 2)
		if took := time.Since(began); took > time.Second {
			t.Errorf("Start took %v", took)
		}
	})
}

func TestSlowNameSelectsTheAddressToAdvertise(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.Start("a")
		c.publish("silent.test", never)
		c.publish("a.test", secondServer, "a")
		c.Start("b", seeds("silent.test:7101", "a.test:7101"), putBehindNAT)
		if log := c.Log("b").String(); !strings.Contains(log, "the route to the seed a.test") {
			t.Error(log)
		}
	})
}

func TestSlowNameStartsNoSecondCluster(t *testing.T) {
	for name, edit := range map[string]func(*cluster, *node.Config){
		"Bootstrap":           func(_ *cluster, cfg *node.Config) { cfg.Join.Bootstrap = true },
		"itself is a seed":    func(c *cluster, cfg *node.Config) { cfg.Seeds = append(cfg.Seeds, c.addr("b")) },
		"a seed that is lost": func(c *cluster, cfg *node.Config) { cfg.Seeds = append(cfg.Seeds, c.addr("lost")) },
		"a seed that starts too": func(c *cluster, cfg *node.Config) {
			cfg.Seeds = append(cfg.Seeds, c.addr("c"))
			other := c.Config("c")
			other.Seeds = []string{c.addr("lost")}
			other.Join.MinMembers = 3
			go func(n *node.Node) { _ = n.Run(c.t.Context()) }(c.Build(other))
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				c.Start("a")
				c.publish("peers.test", secondServer, "a")
				b := c.Start("b", seeds("peers.test:7101"), func(cfg *node.Config) { edit(c, cfg) })
				if _, hasFound := b.Members().Find("a"); !hasFound || strings.Contains(c.Log("b").String(), "new cluster") {
					t.Errorf("b is ready without a, or has bootstrapped: %v", b.Members().Members)
				}
			})
		})
	}
}

func TestSlowNameHealsASplit(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.publish("peers.test", secondServer, "a")
		a := c.Start("a", seeds("peers.test:7101"))
		c.Start("b", seeds())
		c.publish("peers.test", secondServer, "a", "b")
		testkit.Eventually(t, time.Minute, "a has found b", func() bool { return len(a.Members().Members) == 2 })
	})
}

func TestClientFindsNodesThroughSlowDNS(t *testing.T) {
	for name, target := range map[string]string{
		"SRV":                  "dnssrv+_mesh",
		"after a silent name":  "silent.test:7101,peers.test:7101",
		"after a lost address": "lost.test:7101,peers.test:7101",
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				c.Start("a")
				c.publish("silent.test", never)
				c.publish("lost.test", 0, "lost")
				c.publish("peers.test", secondServer, "a")
				c.publishSRV("_mesh", secondServer, "peers.test")
				ctx, cancel := context.WithTimeout(t.Context(), 3*secondServer)
				defer cancel()
				cl, err := client.Dial(ctx, target, client.Config{Network: withNames{c.Network("client"), c}})
				if err != nil {
					t.Fatal(err)
				}
				defer cl.Close()

				c.Crash("a")
				c.Start("b")
				c.publish("peers.test", secondServer, "b")
				testkit.EventuallyNoError(t, time.Minute, "the client has found b", func() error {
					_, err := adminrpc.Ping.Call(t.Context(), cl, nil)
					return err
				})
			})
		})
	}
}
