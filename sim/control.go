package sim

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/meshnode/meshnode/internal/node/simhook"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/internal/control"
	"github.com/meshnode/meshnode/sim/simnet"
)

func init() { //nolint:gochecknoinits // package control cannot import this package
	control.Attach = func(cluster any, opts control.Options) control.Cluster {
		c := cluster.(*Cluster)
		c.opts = opts
		return controller{c}
	}
}

// controller implements control.Cluster.
type controller struct{ *Cluster }

func (c controller) Leaks(grace time.Duration) []string { return c.leaks(grace) }

func (c controller) Reaches(from, to int) bool {
	return c.net.Reaches(c.Member(from).host, c.Member(to).host)
}

func (c controller) Ready(i int) (bool, time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.members[i].ready, c.members[i].readyAt
}

func (c controller) StartDuplicate(ctx context.Context, i int) error {
	m, k := c.Member(i), int(c.clientCount.Add(1))-1
	host := c.net.Host(fmt.Sprintf("%s-again%d", m.Name, k), clientAddr(k))
	return c.runExtra(host, uint64(k)*7919+500_000_009, node.Config{Name: m.Name, Zone: m.Zone}, func(n *node.Node) error {
		return n.Start(ctx)
	})
}

func (c controller) StartUnreachable(ctx context.Context, i int) (name string, err error) {
	k := int(c.clientCount.Add(1)) - 1
	name = fmt.Sprintf("outcast%d", k)
	addr := netip.AddrFrom4([4]byte{nodeNet, clientHost + 1, byte(k >> 8), byte(k)})
	if i >= 0 {
		addr = c.Member(i).host.Addr()
	}
	host := c.net.Host(name, clientAddr(k))
	return name, c.runExtra(host, uint64(k)*7919+700_000_001, node.Config{Name: name, Advertise: hostPort(addr)}, func(n *node.Node) error {
		err := n.Start(ctx)
		if err == nil {
			<-ctx.Done() // it was admitted: keep it running, so that the effects can be observed
		}
		return err
	})
}

// runExtra creates a node on host that is not a Member, passes it to run, and then closes it. salt
// is added to the node's random seed.
func (c *Cluster) runExtra(host *simnet.Host, salt uint64, cfg node.Config, run func(*node.Node) error) error {
	defer host.Kill()
	extra := &Member{Index: -1}
	c.mu.Lock()
	cfg.Seeds = c.seedsLocked(extra)
	c.mu.Unlock()
	cfg.Bind, cfg.Network = hostPort(host.Addr()), host.Boot()
	cfg.Profile, cfg.Table, cfg.Logger = c.cfg.Profile, c.cfg.Table, c.cfg.Logger
	hooks := c.hooks(extra)
	hooks.Published = nil
	cfg.Network = simhook.Network{Network: cfg.Network, Seed: c.cfg.Seed*1_000_003 + salt, Hooks: hooks}
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	err = run(n)
	n.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.exited = append(c.exited, newExitedProcess(host.Name(), n))
	return err
}
