package sim

import (
	"context"
	"time"
)

// Access to the parts of a cluster that only package runner and these tests use.

const SeedEnv = seedEnv

func (c *Cluster) Leaks(grace time.Duration) []string { return c.leaks(grace, true) }
func (c *Cluster) Divergence() string                 { return c.divergence() }

func (c *Cluster) StartDuplicate(ctx context.Context, i int) error {
	return Control{c}.StartDuplicate(ctx, i)
}

// Exited returns how many processes have exited.
func (c *Cluster) Exited() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.exited)
}

func (m *Member) Addr() string             { return hostPort(m.host.Addr()) }
func (m *Member) Alive() bool              { return m.cluster.Node(m.Index) != nil }
func (m *Member) Ready() (bool, time.Time) { return Control{m.cluster}.Ready(m.Index) }
func (m *Member) Reaches(to *Member) bool  { return Control{m.cluster}.Reaches(m.Index, to.Index) }
