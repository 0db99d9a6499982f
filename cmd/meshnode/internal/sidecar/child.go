package sidecar

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/transport"
)

const (
	firstBackoff = 100 * time.Millisecond
	maxBackoff   = 10 * time.Second
	stableAfter  = 10 * time.Second // uptime that resets the backoff and clears a crash loop
	stopTimeout  = 10 * time.Second // between SIGTERM and SIGKILL
	// restartTimeout is how long Restart waits for in-flight requests, and again for the app's exit.
	restartTimeout = 2 * time.Second
)

// Child is an app that the node starts, restarts and stops.
//
// Invariant: at most one process tree of the app exists. All of its processes have exited before
// the next start, and before Run returns. If the supervisor itself is killed, that holds only for
// the processes in the app's process group.
type Child struct {
	Command  []string // program and arguments
	Env      []string // the complete environment
	Out, Err io.Writer
	App      *App // must dial through Gate
	Logger   zerolog.Logger

	state    atomic.Pointer[childState]
	changed  chan struct{} // wakes the monitor
	once     sync.Once
	restarts chan string       // the reason of a pending Restart; use restartRequests
	network  transport.Network // without the gate
	start    func(*Child) (processTree, error)
}

// childState is an immutable snapshot of a Child.
type childState struct {
	running   bool
	started   time.Time
	exits     uint64
	crashed   bool   // the previous run exited on its own, and no Restart has followed
	crashLoop bool   // the app exited again within stableAfter of a restart
	reason    string // why the app is not running, or why it last was not
}

// processTree is one run of the app: its main process and all descendants. They are killed when the
// main process exits unexpectedly, and when the node's process exits for any reason.
type processTree interface {
	pid() int
	signal(syscall.Signal)
	// wait blocks until all processes have exited, and describes the exit of the main one.
	wait() string
}

// snapshot returns the current state. An app without a Child always counts as running.
func (c *Child) snapshot() childState {
	if c == nil {
		return childState{running: true}
	}
	if s := c.state.Load(); s != nil {
		return *s
	}
	return childState{reason: Starting}
}

// Gate wraps network for use in the Config of c.App. The result refuses connections while the app
// is not running, so that requests do not reach another process on the app's port.
func (c *Child) Gate(network transport.Network) transport.Network {
	c.network = network
	return gatedNetwork{network, c}
}

type gatedNetwork struct {
	transport.Network
	child *Child
}

func (g gatedNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if !g.child.snapshot().running {
		return nil, syscall.ECONNREFUSED
	}
	return g.Network.Dial(ctx, addr)
}

func (c *Child) publish(s childState) {
	c.state.Store(&s)
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// Run keeps the app running and reports its health to n until ctx is done. Then it stops the app.
// Once n is stopping, an app that exits is not restarted. An error means that the command cannot be
// executed.
func (c *Child) Run(ctx context.Context, n *node.Node) error {
	signals := make(chan os.Signal, 8)
	for _, s := range forwardedSignals() {
		signal.Notify(signals, s)
	}
	defer signal.Stop(signals)
	c.start = startTree
	return c.run(ctx, n, signals)
}

// Restart stops the app gracefully and starts it again, or ends the backoff after a crash. It does
// not count as a crash, and does not block. reason is for the log.
func (c *Child) Restart(reason string) {
	select {
	case c.restartRequests() <- reason:
	default:
	}
}

func (c *Child) restartRequests() chan string {
	c.once.Do(func() { c.restarts = make(chan string, 1) })
	return c.restarts
}

// Starting is the reason why an app is unhealthy before its first health check.
const Starting = "the app is starting"

func (c *Child) run(ctx context.Context, n *node.Node, signals <-chan os.Signal) error {
	c.changed = make(chan struct{}, 1)
	var monitoring sync.WaitGroup
	defer monitoring.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	monitoring.Go(func() { (&monitor{node: n, app: c.App, child: c, log: c.Logger}).run(ctx) })
	for backoff := firstBackoff; ctx.Err() == nil && !stopping(n); backoff = min(2*backoff, maxBackoff) {
		s := c.snapshot()
		if c.portInUse(ctx) {
			s.reason = fmt.Sprintf("port %s is in use by another process, so the app was not started", c.App.port())
			c.Logger.Error().Str("port", c.App.port()).Dur("retry_in_ms", backoff).Msg("the app's port is in use by another process; not starting the app")
		} else {
			exit, requested, err := c.runOnce(ctx, signals)
			if err != nil || ctx.Err() != nil {
				return err
			}
			if s = c.snapshot(); requested {
				c.publish(childState{exits: s.exits, reason: Starting})
				backoff = firstBackoff / 2
				continue
			}
			stable := time.Since(s.started) >= stableAfter
			if stable {
				backoff = firstBackoff
			}
			s.running, s.crashLoop, s.reason = false, s.crashed && !stable, "the app "+exit
			if stopping(n) {
				c.Logger.Info().Str("status", exit).Msg("the app exited during shutdown; not restarting it")
			} else {
				s.exits, s.crashed = s.exits+1, true
				c.Logger.Warn().Str("status", exit).Dur("retry_in_ms", backoff).Msg("the app exited; restarting it")
			}
		}
		c.publish(s)
		select {
		case <-time.After(backoff):
		case <-ctx.Done():
		case <-c.restartRequests():
			c.publish(childState{exits: s.exits, reason: Starting})
			backoff = firstBackoff / 2
		}
	}
	<-ctx.Done() // the monitor has yet to report the exit
	return nil
}

func stopping(n *node.Node) bool {
	select {
	case <-n.Stopping():
		return true
	default:
		return false
	}
}

// portInUse reports whether another process listens on the app's port. It would pass the app's
// health checks and receive its requests.
func (c *Child) portInUse(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return connect(ctx, c.network, c.App.host) == nil
}

// runOnce starts the app and returns when all of its processes have exited. It stops them when ctx
// is done, or when a restart is requested.
func (c *Child) runOnce(ctx context.Context, signals <-chan os.Signal) (exit string, requested bool, err error) {
	tree, err := c.start(c)
	if err != nil {
		return "", false, err
	}
	c.Logger.Info().Int("pid", tree.pid()).Str("command", strings.Join(c.Command, " ")).Msg("started the app")
	s := c.snapshot()
	s.running, s.started = true, time.Now()
	c.publish(s)
	exited := make(chan string, 1)
	go func() { exited <- tree.wait() }()
	var timeout <-chan time.Time
	for done, restart := ctx.Done(), c.restartRequests(); ; {
		select {
		case exit := <-exited:
			return exit, requested, nil
		case reason := <-restart:
			c.Logger.Info().Str("reason", reason).Msg("restarting the app")
			idle, cancel := context.WithTimeout(ctx, restartTimeout)
			c.App.AwaitIdle(idle)
			cancel()
			tree.signal(syscall.SIGTERM)
			requested, restart, done, timeout = true, nil, nil, time.After(restartTimeout)
		case s := <-signals:
			tree.signal(s.(syscall.Signal))
		case <-done:
			tree.signal(syscall.SIGTERM)
			done, restart, timeout = nil, nil, time.After(stopTimeout)
		case <-timeout:
			c.Logger.Warn().Int("pid", tree.pid()).Msg("the app did not exit after SIGTERM; killing it")
			tree.signal(syscall.SIGKILL)
		}
	}
}
