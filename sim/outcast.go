package sim

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simhook"
	"github.com/meshnode/meshnode/node"
)

// Outcast starts an additional node that advertises an address at which nobody can reach it. That
// is the address of node i or, if i is negative, one that no host has. The node tries to join until
// ctx ends, and is then closed. Outcast returns its name and the error of its start. The error says
// why the node was not admitted, and is nil if it was.
func (c *Cluster) Outcast(ctx context.Context, i int) (name string, err error) {
	k := int(c.clientCount.Add(1)) - 1
	name = fmt.Sprintf("outcast%d", k)
	host := c.net.Host(name, clientAddr(k))
	defer host.Kill()
	at := netip.AddrFrom4([4]byte{nodeNet, clientHost + 1, byte(k >> 8), byte(k)})
	if i >= 0 {
		at = c.Member(i).host.Addr()
	}
	c.mu.Lock()
	seeds := c.seedsLocked(&Member{Index: -1, process: 2})
	c.mu.Unlock()
	cfg := node.Config{
		Name: name, Bind: hostPort(host.Addr()), Advertise: hostPort(at), Seeds: seeds, Profile: c.cfg.Profile,
		Table: c.cfg.Table, Logger: c.cfg.Logger,
	}
	hooks := c.hooks(&Member{Name: name})
	hooks.Published = nil
	cfg.Network = simhook.Network{Network: host.Boot(), Seed: c.cfg.Seed*1_000_003 + uint64(k)*7919 + 700_000_001, Hooks: hooks}
	n, err := node.New(cfg)
	if err != nil {
		return name, err
	}
	if err = n.Start(ctx); err == nil {
		<-ctx.Done() // it was admitted: keep it running, so that the test can observe the effects
	}
	n.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = append(c.ended, remainsOf(name, n, time.Now()))
	return name, err
}
