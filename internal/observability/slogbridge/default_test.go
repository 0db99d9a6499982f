package slogbridge_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

const secret = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="

var fail = rpc.NewMethod[int, int]("test.Panic")

func servePanic(_ int, n *node.Node) {
	fail.Handle(n, func(context.Context, *int) (*int, error) { panic("no tea") })
}

// captureDefault replaces the default logger of slog for good, because this package's tests all need that.
func captureDefault() *testkit.Log {
	lines := new(testkit.Log)
	slog.SetDefault(slog.New(slog.NewTextHandler(lines, &slog.HandlerOptions{Level: slog.LevelDebug})))
	return lines
}

// embedded returns a cluster whose nodes have the default settings, and do not know that their network is simulated.
func embedded(t *testing.T) *testcluster.Cluster[node.Config, *node.Node] {
	return testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		network, _ := h.Network.(simhook.Network)
		return node.Config{Name: h.Name, Bind: h.Bind, Seeds: h.Seeds, Network: network.Network, Secret: secret}
	})
}

func TestZeroLoggerWritesErrorsToTheDefaultOfSlog(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := embedded(t)
		c.Setup = func(n *node.Node) { servePanic(0, n) }
		a := c.Start("a")
		c.Start("silent", func(cfg *node.Config) { cfg.Logger = zerolog.Nop() })
		c.Agree()
		lines := captureDefault() // after the start
		_, _ = fail.Call(t.Context(), a, nil, rpc.Peer("a"))
		_, _ = fail.Call(t.Context(), a, nil, rpc.Peer("silent"))
		if got := lines.String(); strings.Count(got, "level=") != 1 || !strings.Contains(got, "level=ERROR") || !strings.Contains(got, "node=a") {
			t.Errorf("got %s", got)
		}
	})
}

func TestSimulatorLogsNothingByDefault(t *testing.T) {
	lines := captureDefault()
	sim.Test(t, sim.Config{Nodes: 3, Seeds: 1, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		outside, err := c.Client(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		values.SetAll(t, outside, 1)
		c.Crash(1)
		time.Sleep(time.Minute)
	})
	if got := lines.String(); got != "" {
		t.Errorf("got %s", got)
	}
}

func TestNodesThatStartAndStopTogetherLogNoWarning(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		lines := captureDefault()
		c := embedded(t)
		c.Setup = func(n *node.Node) { values.ServeWithHandoff(0, n) }
		configs := []node.Config{c.Config("a"), c.Config("b"), c.Config("c")}
		var seeds []string
		for _, cfg := range configs {
			seeds = append(seeds, c.Machine(cfg.Name).Addr().String()+":7101")
		}
		var running sync.WaitGroup
		for i, cfg := range configs {
			cfg.Bind, cfg.Seeds = seeds[i], seeds
			running.Go(func() {
				time.Sleep(time.Duration(i) * 300 * time.Millisecond)
				if err := c.Launch(c.Build(cfg)); err != nil {
					t.Error(err)
					return
				}
				time.Sleep(time.Until(time.Now().Add(time.Minute).Round(time.Minute)))
				if err := c.Stop(cfg.Name); err != nil {
					t.Error(err)
				}
			})
		}
		running.Wait()
		if got := lines.String(); got != "" {
			t.Errorf("got %s", got)
		}
	})
}

func TestRollingDeployLogsNoWarning(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		lines := captureDefault()
		c := embedded(t)
		c.Setup = func(n *node.Node) {
			values.ServeWithHandoff(0, n)
			group, err := shard.New(n, "jobs", func(ctx context.Context, _ string) error { <-ctx.Done(); return nil })
			if err != nil {
				t.Fatal(err)
			}
			group.Set([]string{"x", "y", "z"})
		}
		names := []string{"a", "b", "c"}
		for _, name := range names {
			c.Start(name)
		}
		outside, err := client.Dial(t.Context(), c.Node("a").Addr().String(), client.Config{Secret: secret, Network: c.Network("client")})
		if err != nil {
			t.Fatal(err)
		}
		defer outside.Close()
		stop := func(name string) {
			if err := c.Stop(name); err != nil {
				t.Fatal(err)
			}
		}
		for round, name := range names {
			values.SetAll(t, outside, round)
			stop(name)
			c.Start(name)
			stop(name)
			c.Start(fmt.Sprint("new-", name))
			values.WantAll(t, outside, round)
			time.Sleep(time.Minute)
		}
		for _, n := range c.Nodes() {
			stop(n.Name())
		}
		if got := lines.String(); got != "" {
			t.Errorf("got %s", got)
		}
	})
}
