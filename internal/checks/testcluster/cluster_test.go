package testcluster_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func start(t *testing.T, names ...string) *testcluster.Cluster[node.Config, *node.Node] {
	c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		return node.Config{
			Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network,
			Logger: h.Logger, Profile: membership.Local,
		}
	})
	for _, name := range names {
		c.Start(name)
	}
	c.Agree()
	return c
}

func echo(from *node.Node, to string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	_, err := adminrpc.Echo.Call(ctx, from, nil, rpc.Peer(to))
	return err
}

func TestRestartKeepsAddress(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := start(t, "a", "b", "c")
		addr := c.Node("b").Addr()
		c.Crash("b")
		c.Agree()
		if err := c.Stop("c"); err != nil {
			t.Error(err)
		}
		b := c.Start("b", func(cfg *node.Config) { cfg.Zone = "new" })
		c.Agree()
		if m, _ := c.Node("a").Members().Find("b"); b.Addr() != addr || m.Zone != "new" || b.ClusterTable().Len() != 2 {
			t.Errorf("b is %+v with %d owners; want address %v, the zone new and 2 owners", m, b.ClusterTable().Len(), addr)
		}
		if log := c.Log("b").String(); strings.Count(log, "\n") < 2 {
			t.Errorf("log of b: %q", log)
		}
	})
}

func TestFaults(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := start(t, "a", "b", "c")
		for name, inject := range map[string]func(){
			"freeze":  func() { c.Freeze("b") },
			"cut":     func() { c.Cut("b", "") },
			"loss":    func() { c.Shape("", "b", func(l *testcluster.Link) { l.Loss = 1 }) },
			"latency": func() { c.Shape("b", "", func(l *testcluster.Link) { l.Latency.A = 250 * time.Millisecond }) },
		} {
			inject()
			if err, other := echo(c.Node("a"), "b"), echo(c.Node("a"), "c"); err == nil || other != nil {
				t.Errorf("%s: call to b: %v; call to c: %v; want only the first to fail", name, err, other)
			}
			c.Heal()
			c.Resume("b")
			time.Sleep(10 * time.Second)
			c.Agree()
			if err := echo(c.Node("a"), "b"); err != nil {
				t.Errorf("after %s: %v", name, err)
			}
		}
		c.Freeze("b")
		c.Agree() // without b, which is still frozen when the test ends
	})
}

func TestListenAndDial(t *testing.T) {
	test := func(t *testing.T, loopback bool) {
		c := start(t, "a")
		conn, err := c.Dial(t.Context(), "tcp", c.Listen("a").Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if addr := c.Node("a").Addr(); addr.Addr().IsLoopback() != loopback {
			t.Errorf("the node listens on %v", addr)
		}
	}
	test(t, true)
	testcluster.Run(t, func(t *testing.T) { test(t, false) })
}
