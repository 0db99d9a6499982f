package sim_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/transport"
)

// withRecords adds names to a network.
type withRecords struct {
	transport.Network
	hosts map[string][]netip.Addr
	srv   []*net.SRV
}

func (n withRecords) Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if host == "silent.example." {
		<-ctx.Done()
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if addrs := n.hosts[host]; addrs != nil {
		return addrs, nil
	}
	return n.Network.Resolve(ctx, host)
}

func (n withRecords) ResolveSRV(context.Context, string) ([]*net.SRV, error) { return n.srv, nil }

// withNewcomer runs body with a cluster of three, and a function that starts a node on a fourth host.
func withNewcomer(t *testing.T, body func(t *testing.T, c *sim.Cluster, start func(edit func(*node.Config)) error)) {
	var change func(*node.Config)
	cfg := sim.Config{Table: testTable, Node: func(i int, cfg *node.Config) {
		if i == 3 {
			cfg.Seeds = nil
			change(cfg)
		}
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		body(t, c, func(edit func(*node.Config)) error {
			change = edit
			i, err := c.Add()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return c.AwaitReady(ctx, i)
		})
	})
}

func TestSeedsFromSRVRecords(t *testing.T) {
	withNewcomer(t, func(t *testing.T, c *sim.Cluster, start func(func(*node.Config)) error) {
		seed := c.Node(1).Addr()
		network := withRecords{
			hosts: map[string][]netip.Addr{"b.example.": {seed.Addr()}},
			srv:   []*net.SRV{{Target: "silent.example.", Port: 1}, {Target: "gone.example.", Port: 1}, {Target: "b.example.", Port: seed.Port()}},
		}
		err := start(func(cfg *node.Config) {
			network.Network = cfg.Network
			cfg.Network = network
			cfg.Seeds = []string{"dnssrv+_mesh._tcp.example"}
		})
		if err != nil || len(c.Node(3).Members().Members) != 4 {
			t.Fatal(err)
		}
		outsider, err := client.Dial(t.Context(), "dnssrv+_mesh._tcp.example", client.Config{Network: network})
		if err != nil {
			t.Fatal(err)
		}
		outsider.Close()
	})
}

func TestFindSeedsStartsNoClusterUntilItWorks(t *testing.T) {
	withNewcomer(t, func(t *testing.T, c *sim.Cluster, start func(func(*node.Config)) error) {
		began := time.Now()
		var running atomic.Int64
		find := func(context.Context) ([]string, error) {
			defer running.Add(-1)
			if running.Add(1) > 1 {
				t.Error("calls overlap")
			}
			switch since := time.Since(began); {
			case since < 5*time.Second:
				return nil, nil
			case since < 10*time.Second:
				return nil, errors.New("the registry is down")
			case since < 20*time.Second:
				time.Sleep(12 * time.Second) // It ignores its deadline.
			}
			return []string{"not an address", c.Node(0).Addr().String()}, nil
		}
		if err := start(func(cfg *node.Config) { cfg.FindSeeds = find }); err != nil || len(c.Node(3).Members().Members) != 4 {
			t.Fatal(err)
		}
		if took := time.Since(began); took < 20*time.Second {
			t.Errorf("it was ready after %v", took)
		}
	})
}

func TestStartNamesTheCauseIfASeedListsOnlyReadyNodes(t *testing.T) {
	var network transport.Network
	testsim.Test(t, sim.Config{Nodes: 1, Node: func(_ int, cfg *node.Config) { network = cfg.Network }}, func(t *testing.T, c *sim.Cluster) {
		n, _ := node.New(node.Config{Cluster: "shop", Bind: c.Node(0).Addr().Addr().String() + ":7102", Seeds: []string{"peers.shop.svc:7102"}, Network: network, Insecure: true})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := n.Start(ctx); err == nil || !strings.Contains(err.Error(), "publishNotReadyAddresses") {
			t.Errorf("got %v", err)
		}
	})
}
