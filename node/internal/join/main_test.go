package join_test

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, 10*time.Second)) }

const (
	port = 7101
	// secondServer is how long a resolver takes if the first name server is silent.
	secondServer = 5 * time.Second
	never        = time.Hour
)

// cluster has nodes with the profile LAN, and a name server.
type cluster struct {
	*testcluster.Cluster[node.Config, *node.Node]
	t       *testing.T
	records sync.Map // name → record
}

type record struct {
	delay time.Duration
	ips   []netip.Addr
	srv   []*net.SRV
}

func run(t *testing.T, test func(t *testing.T, c *cluster)) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		c := &cluster{t: t}
		c.Cluster = testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			network := h.Network.(simhook.Network)
			network.Network = withNames{network.Network, c}
			return node.Config{
				Name: h.Name, Cluster: h.Cluster, Bind: c.addr(h.Name), Seeds: h.Seeds, Network: network, Logger: h.Logger,
				Table: router.Params{Partitions: 64},
			}
		})
		test(t, c)
	})
}

func (c *cluster) addr(machine string) string {
	return netip.AddrPortFrom(c.Machine(machine).Addr(), port).String()
}

// publish makes a name resolve to some machines, after a delay.
func (c *cluster) publish(name string, delay time.Duration, machines ...string) {
	r := record{delay: delay}
	for _, machine := range machines {
		r.ips = append(r.ips, c.Machine(machine).Addr())
	}
	c.records.Store(name, r)
}

func (c *cluster) publishSRV(name string, delay time.Duration, hosts ...string) {
	r := record{delay: delay}
	for _, host := range hosts {
		r.srv = append(r.srv, &net.SRV{Target: host, Port: port})
	}
	c.records.Store(name, r)
}

func (c *cluster) lookUp(ctx context.Context, name string) (record, error) {
	stored, exists := c.records.Load(name)
	r, _ := stored.(record)
	switch {
	case !exists:
		return r, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	case !pause.Sleep(ctx, r.delay):
		return record{}, &net.DNSError{Err: "i/o timeout", Name: name, IsTimeout: true}
	}
	return r, nil
}

func (c *cluster) wantMembers(n *node.Node, want int) {
	c.t.Helper()
	if got := len(n.Members().Members); got != want {
		c.t.Fatalf("%s has %d members; want %d", n.Name(), got, want)
	}
}

func (c *cluster) wantNoWarning(names ...string) {
	c.t.Helper()
	for _, name := range names {
		for line := range strings.Lines(c.Log(name).String()) {
			if strings.Contains(line, `"level":"warn"`) || strings.Contains(line, `"level":"error"`) {
				c.t.Errorf("%s has logged %s", name, line)
			}
		}
	}
}

func seeds(texts ...string) func(*node.Config) {
	return func(cfg *node.Config) { cfg.Seeds = texts }
}

// withNames resolves the records of a cluster.
type withNames struct {
	transport.Network
	c *cluster
}

func (n withNames) Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	r, err := n.c.lookUp(ctx, host)
	return r.ips, err
}

func (n withNames) ResolveSRV(ctx context.Context, name string) ([]*net.SRV, error) {
	r, err := n.c.lookUp(ctx, name)
	return r.srv, err
}
