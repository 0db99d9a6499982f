package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simhook"
	"github.com/meshnode/meshnode/node"
)

// Impostor starts a second process under a node's name, at a different address. It returns the
// error of that start, which should be membership.ErrNameTaken. The process is always ended before
// Impostor returns.
func (c *Cluster) Impostor(ctx context.Context, i int) error {
	m := c.Member(i)
	k := int(c.clientCount.Add(1)) - 1
	host := c.net.Host(fmt.Sprintf("%s-again%d", m.Name, k), clientAddr(k))
	defer host.Kill()
	c.mu.Lock()
	seeds := c.seedsLocked(&Member{Index: i, process: 2})
	c.mu.Unlock()
	cfg := node.Config{
		Name: m.Name, Bind: hostPort(host.Addr()), Seeds: seeds, Zone: m.Zone, Profile: c.cfg.Profile,
		Table: c.cfg.Table, Logger: c.cfg.Logger,
	}
	hooks := c.hooks(m)
	hooks.Published = nil
	cfg.Network = simhook.Network{Network: host.Boot(), Seed: c.cfg.Seed*1_000_003 + uint64(k)*7919 + 500_000_009, Hooks: hooks}
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	err = n.Start(ctx)
	n.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = append(c.ended, remainsOf(fmt.Sprintf("%s-again%d", m.Name, k), n, time.Now()))
	return err
}
