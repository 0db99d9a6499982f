package sim

import (
	"context"
	"fmt"
	"runtime/pprof"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim/simnet"
)

// Boot starts a process for a node that is down. It does not wait until the node is ready; see
// AwaitReady.
func (c *Cluster) Boot(i int) error {
	m := c.Member(i)
	c.mu.Lock()
	if m.node != nil || m.starting {
		c.mu.Unlock()
		return fmt.Errorf("sim: %s is already running", m.Name)
	}
	m.starts++
	p := newProcess(m)
	m.process = p
	m.starting = true
	seeds := c.seedsLocked(m)
	first := m.Index == 0 && m.starts == 1
	labels := pprof.Labels(processLabel, c.id()+p.label)
	c.mu.Unlock()
	var err error
	pprof.Do(context.Background(), labels, func(ctx context.Context) { err = c.boot(ctx, p, seeds, first) })
	if err != nil {
		p.exit()
		c.mu.Lock()
		defer c.mu.Unlock()
		m.starting = m.starting && m.process != p
	}
	return err
}

func (c *Cluster) boot(ctx context.Context, p *process, seeds []string, bootstrap bool) error {
	m := p.member
	stack := m.host.Boot()
	cfg := node.Config{
		Name: m.Name, Cluster: node.DefaultCluster, Bind: hostPort(m.host.Addr()), Seeds: seeds, Join: node.Join{Bootstrap: bootstrap}, Zone: m.Zone,
		Profile: c.cfg.Profile, Table: c.cfg.Table, Network: stack, Logger: c.processLogger(stack),
	}
	if c.cfg.Node != nil {
		if err := runCallback("Config.Node of "+m.Name, func() { c.cfg.Node(m.Index, &cfg) }); err != nil {
			return err
		}
	}
	p.configure(cfg)
	m.secret.Store(cfg.Secret)
	cfg.Interceptors.Server = append(cfg.Interceptors.Server, m.delayHandler)
	follow := func(*node.Node) {}
	if c.recorder != nil {
		follow = c.recorder.newProcess(&cfg).follow
	}
	countOperationCalls(&cfg.Interceptors)
	hooks := c.hooks(m)
	hooks.Disk = m.mount(stack)
	hooks.Process = p
	cfg.Network = simhook.Network{Network: cfg.Network, Seed: m.processSeed(), Hooks: hooks}
	n, err := node.New(cfg)
	if err != nil {
		return fmt.Errorf("sim: %s: %w", m.Name, err)
	}
	if c.cfg.Setup != nil {
		if err := runCallback("Config.Setup of "+m.Name, func() { c.cfg.Setup(m.Index, n) }); err != nil {
			p.exit()
			n.Close()
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.ctx.Err() != nil { // It was killed during Setup.
		c.reapLocked(p, n)
		return nil
	}
	m.starting = false
	m.observer = cfg.Observer
	m.node = n
	m.ready = false
	m.failed = nil
	m.started = make(chan struct{})
	started := m.started
	c.tasks.Go(func() {
		defer close(started)
		c.recordStart(m, n, n.Start(ctx), follow)
	})
	return nil
}

// recordStart takes the result of a node's Start.
func (c *Cluster) recordStart(m *Member, n *node.Node, err error, follow func(*node.Node)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case m.node != n: // crashed or stopped in the meantime
	case err != nil:
		m.failed = err
		m.node = nil
		m.process.exit()
		m.host.Kill()
		c.reapLocked(m.process, n)
	default:
		m.ready = true
		m.readyAt = time.Now()
		c.tasks.Go(func() { follow(n) })
	}
}

// processSeed returns the random seed of the member's latest process.
func (m *Member) processSeed() uint64 {
	return m.cluster.cfg.Seed*1_000_003 + uint64(m.Index)*1009 + uint64(m.starts) + 1
}

// presentSecret returns the secret of the member's latest process, or "".
func (m *Member) presentSecret() string {
	secret, _ := m.secret.Load().(string)
	return secret
}

// processLogger returns a logger that discards events once the process has been killed. The
// simulator closes the node only afterwards, and a real process would not log that.
func (c *Cluster) processLogger(process *simnet.Stack) zerolog.Logger {
	return c.cfg.Logger.Hook(zerolog.HookFunc(func(e *zerolog.Event, _ zerolog.Level, _ string) {
		if process.Dead() {
			e.Discard()
		}
	}))
}

func (c *Cluster) hooks(m *Member) *simhook.Hooks {
	h := &simhook.Hooks{Tables: c.tables, Faults: c.cfg.Faults}
	h.Skew = func() time.Duration { return time.Duration(m.skew.Load()) }
	h.SecretSet = func(secret string) { m.secret.Store(secret) }
	h.Panicked = func(where, text string, stack []byte) {
		if x := c.chaos.Load(); x != nil { // Other tests may provoke panics, to see the node contain them.
			x.reportPanic(where, text, stack)
		}
	}
	if c.onView != nil {
		h.Published = func(old, next *router.Table) { c.onView(m.Index, old, next) }
	}
	return h
}

// seedsLocked returns the seeds of m's new process: up to Config.Seeds addresses of other nodes,
// node 0 and then the first that were ever booted. Each of them that is down gets a running node as a
// substitute, at the end of the list. Node 0's first process bootstraps and has none.
func (c *Cluster) seedsLocked(m *Member) []string {
	if m.Index == 0 && m.starts == 1 {
		return nil
	}
	var seeds []string
	down := 0
	for _, other := range c.members {
		everBooted := other.Index == 0 || other.starts > 0
		switch {
		case other == m || !everBooted:
			continue
		case len(seeds) < c.cfg.Seeds:
			if other.node == nil {
				down++
			}
		case down > 0 && other.node != nil:
			down--
		default:
			continue
		}
		seeds = append(seeds, hostPort(other.host.Addr()))
	}
	return seeds
}
