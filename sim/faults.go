package sim

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simnet"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Crash kills a node's process like kill -9. The node does not say that it leaves, and the kernel
// resets its connections. Crash does nothing to a node that is already down.
func (c *Cluster) Crash(i int) { c.end(i, (*simnet.Host).Kill) }

// PowerOff switches off a node's machine. Its peers get no reset, not even when they send to it.
func (c *Cluster) PowerOff(i int) { c.end(i, (*simnet.Host).PowerOff) }

func (c *Cluster) end(i int, how func(*simnet.Host)) {
	m := c.Member(i)
	c.mu.Lock()
	defer c.mu.Unlock()
	n := m.node
	m.node, m.ready = nil, false
	how(m.host) // under mu: it must not end the network of a process that Boot starts next
	if n != nil {
		c.buryLocked(m, n)
	}
}

// buryLocked closes the node of a process that has lost its network, and records the end of the
// process.
func (c *Cluster) buryLocked(m *Member, n *node.Node) {
	process := m.labelLocked()
	c.tasks.Go(func() {
		n.Close()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.ended = append(c.ended, remainsOf(process, n, time.Now()))
	})
}

// Stop makes a node leave gracefully and ends its process. It waits for that, for at most the
// node's drain timeout, and returns the error of node.Node.Stop.
func (c *Cluster) Stop(i int) error {
	m := c.Member(i)
	n := c.Node(i)
	if n == nil {
		return ErrDown
	}
	err := n.Stop(context.Background())
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.node == n { // not crashed meanwhile
		m.node, m.ready = nil, false
		c.ended = append(c.ended, remainsOf(m.labelLocked(), n, time.Now()))
		m.host.Kill()
	}
	return err
}

// Restart starts a new process for a node, with the same name and address. If the node is running,
// Restart crashes it first.
func (c *Cluster) Restart(i int) error {
	c.Crash(i)
	return c.Boot(i)
}

// RestartElsewhere is Restart on a machine with another address.
func (c *Cluster) RestartElsewhere(i int) error {
	c.Crash(i)
	m := c.Member(i)
	c.mu.Lock()
	m.generation++
	addr := hostAddr(m.Index, m.generation)
	c.mu.Unlock()
	m.host.Move(addr)
	return c.Boot(i)
}

// Pause freezes a node's process, like a long garbage collection or SIGSTOP. The process stops at
// its next use of the network, or before its next handler. Resume continues it.
func (c *Cluster) Pause(i int) { c.Member(i).host.Pause() }

// Resume continues a paused node.
func (c *Cluster) Resume(i int) { c.Member(i).host.Resume() }

// Slow adds a processing time to each packet and segment that reaches a node, and to each handler
// before it runs. 0 ends that.
func (c *Cluster) Slow(i int, work time.Duration) { c.Member(i).host.SetSlow(work) }

// frozen is the server interceptor that delays the handlers of a frozen or slow node.
func (m *Member) frozen(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
	m.host.Work()
	return next(ctx, req)
}

// Alive reports whether a node's process is running, frozen or not.
func (m *Member) Alive() bool {
	m.cluster.mu.Lock()
	defer m.cluster.mu.Unlock()
	return m.node != nil
}

// observes reports whether the node is an observer, which owns nothing.
func (m *Member) observes() bool {
	m.cluster.mu.Lock()
	defer m.cluster.mu.Unlock()
	return m.observer
}

// Ready reports whether a node has joined, and since when.
func (m *Member) Ready() (bool, time.Time) {
	m.cluster.mu.Lock()
	defer m.cluster.mu.Unlock()
	return m.ready, m.readyAt
}

// Paused reports whether a node is frozen.
func (m *Member) Paused() bool { return m.host.Paused() }

// Addr returns the address that the node listens on.
func (m *Member) Addr() string { return hostPort(m.host.Addr()) }

// Reaches reports whether a stream segment that this node sends now would reach the other node, and
// whether that is running.
func (m *Member) Reaches(other *Member) bool { return m.cluster.net.Reaches(m.host, other.host) }

// Traffic returns what the node has sent so far, over all its processes.
func (m *Member) Traffic() Traffic { return Traffic(m.host.Traffic()) }
