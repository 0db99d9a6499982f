package gossip

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/membership/internal/damping"
	"github.com/meshnode/meshnode/membership/internal/discovery"
	"github.com/meshnode/meshnode/membership/internal/roster"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/internal/throttle"
	"github.com/meshnode/meshnode/membership/internal/timing"
	"github.com/meshnode/meshnode/membership/member"
)

var (
	// ErrNotRunning means that a method was called before Start or after Stop, or Start twice.
	ErrNotRunning = swim.ErrStopped
	// ErrLeft means that Join or UpdateMeta was called after Leave.
	ErrLeft = errors.New("membership: node has left the cluster")
)

// Cluster implements membership.Cluster, which documents the rules for names and partitions. It is safe for concurrent use.
type Cluster struct {
	cfg  Config
	tune timing.Config
	log  *throttle.Logger

	list      *swim.List
	discovery *discovery.Controller

	own        ownMeta
	roster     *roster.Roster
	tombstones roster.Tombstones
	damping    *damping.Damper
	publish    publisher
	loss       lossMonitor
	silence    silence
	awakeUntil atomic.Pointer[time.Time] // time of the last pause check plus MaxPause; see Paused

	// Queues of the background goroutines.
	updates     *updateQueue
	probeFailed chan struct{} // wakes bridgeLoop
	suspicions  chan suspicion
	hasNewAlive chan struct{} // wakes suspectLoop
	flapping    chan string   // names of flapping members that have returned

	ctx   context.Context // canceled by Stop
	tasks sync.WaitGroup
	life  lifecycle
}

// lifecycle is the state that Start, Leave and Stop change.
type lifecycle struct {
	cancel  context.CancelFunc // cancels Cluster.ctx
	failed  chan error         // see Failed
	stopped chan struct{}      // closed when Stop is done

	mu      sync.Mutex // held by Start, so Delegate methods must not take it
	phase   phase
	leaving chan struct{} // nil before Leave; closed when the leave message is out
	leftErr error         // the error of Leave; read it only once leaving is closed
}

type phase uint8

const (
	phaseNew phase = iota
	phaseRunning
	phaseStopped // or stopping
)

// New validates cfg and returns a Cluster that has not started, for a caller that owns the port
// and passes it gossip streams. If Start succeeds, the caller must call Stop. Errors: ErrConfig,
// ErrKey, and member.ErrSeed, ErrBadMeta and ErrMetaTooLarge.
func New(cfg Config) (*Cluster, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	c := &Cluster{
		cfg: cfg, tune: timing.Of(cfg.Profile.String()), log: throttle.NewLogger(cfg.Logger),
		own:         ownMeta{updating: make(chan struct{}, 1)},
		roster:      roster.New(),
		publish:     publisher{changes: make(chan struct{}, 1), flushes: make(chan chan<- struct{})},
		updates:     &updateQueue{wake: make(chan struct{}, 1)},
		loss:        lossMonitor{missed: make(chan struct{}, 1), asked: make(chan struct{}, 1)},
		probeFailed: make(chan struct{}, 1),
		suspicions:  make(chan suspicion, suspicionBacklog),
		hasNewAlive: make(chan struct{}, 1),
		flapping:    make(chan string, flappingBacklog),
		life:        lifecycle{failed: make(chan error, 1), stopped: make(chan struct{})},
	}
	c.damping = damping.New(&c.tune, cfg.Damping)
	c.publish.snap.Store(&member.Snapshot{Self: cfg.Name})
	c.ctx, c.life.cancel = context.WithCancel(context.Background())
	var err error
	c.list, err = swim.New(c.ctx, swim.Config{
		Name: cfg.Name, Cluster: cfg.Cluster, Boot: cfg.Meta.Boot, Advertise: cfg.Advertise, Key: cfg.GossipKey,
		Network: cfg.Network, Packets: cfg.Packets, Timing: &c.tune, Logger: cfg.Logger, Delegate: delegate{c}, Budget: cfg.Budget,
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", member.ErrConfig, err)
	}
	if c.discovery, err = discovery.New(c.ctx, c.discoveryConfig()); err != nil {
		return nil, err
	}
	if err := c.own.set(cfg.Meta); err != nil {
		return nil, err
	}
	return c, nil
}

// CheckMemberlist fails if a safeguard of gossip cannot work with the memberlist that the program links. New then fails too.
func CheckMemberlist() error { return swim.CheckMemberlist() }

// SetKeys replaces the gossip keys with one or two. The first encrypts, and both decrypt. Calls must not
// overlap. The error is ErrKey if a key is invalid or gossip is not encrypted.
func (c *Cluster) SetKeys(keys [][]byte) error { return c.list.SetKeys(keys) }

// Start starts gossip with this node as the only member, and publishes the first snapshot. It
// returns ErrNotRunning if the Cluster was already started or stopped.
func (c *Cluster) Start() error {
	if err := c.start(); err != nil {
		return err
	}
	return c.Sync(c.ctx)
}

func (c *Cluster) start() error {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	if c.life.phase != phaseNew {
		return fmt.Errorf("%w: Start after Start or Stop", ErrNotRunning)
	}
	if err := c.list.Start(); err != nil {
		return fmt.Errorf("membership: start gossip: %w", err)
	}
	c.life.phase = phaseRunning
	c.tasks.Go(c.publishLoop)
	c.discovery.Start()
	c.tasks.Go(c.suspectLoop)
	c.tasks.Go(c.pauseLoop)
	c.tasks.Go(c.updateLoop)
	c.tasks.Go(c.bridgeLoop)
	c.tasks.Go(c.dampLoop)
	c.tasks.Go(c.lossLoop)
	return nil
}

// running reports whether Start has succeeded and Stop has not been called.
func (c *Cluster) running() bool {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	return c.life.phase == phaseRunning
}

// ServeStream takes ownership of an inbound gossip stream, one whose first byte is 244. No bytes
// may have been consumed from it. ServeStream returns immediately. The stream is closed after it
// has been served, or at once if the Cluster is not running.
func (c *Cluster) ServeStream(conn net.Conn) {
	if !c.running() {
		_ = conn.Close()
		return
	}
	// Where UDP is blocked, a TCP ping may be the only way for a lone node to learn of its cluster.
	if !c.roster.HadOthers(c.cfg.Name) {
		conn = c.list.SniffPing(conn, func(from netip.AddrPort) {
			if from != c.cfg.Advertise && !c.hasLeft() {
				c.discovery.AddCandidate(from, 0)
			}
		})
	}
	c.list.ServeStream(conn)
}

// Leave announces that this node is leaving, and waits until the message is sent: at most 2 s
// (Local), 5 s (LAN) or 10 s (WAN). If that times out, Leave returns an error, and others may see
// the node as dead instead of left. If ctx is canceled, the message is still sent. Until Stop, the
// node still answers and tracks the other members, but its snapshots exclude it. It cannot rejoin.
// Leave returns ErrNotRunning unless the Cluster is running.
func (c *Cluster) Leave(ctx context.Context) error {
	timeout := c.tune.LeaveTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(min(timeout, time.Until(deadline)), time.Millisecond)
	}
	c.life.mu.Lock()
	if c.life.phase != phaseRunning {
		c.life.mu.Unlock()
		return ErrNotRunning
	}
	left := c.life.leaving
	if left == nil {
		left = make(chan struct{})
		c.life.leaving = left
		c.tasks.Go(func() {
			defer close(left)
			due := time.Now().Add(timeout)
			if err := c.list.Leave(timeout); err != nil {
				c.life.leftErr = fmt.Errorf("membership: leave message may not have gone out within %v", timeout)
			}
			c.pushLeave(due)
		})
	}
	c.life.mu.Unlock()
	select {
	case <-left:
		return c.life.leftErr
	case <-ctx.Done():
		return fmt.Errorf("membership: leave: %w", ctx.Err())
	}
}

func (c *Cluster) hasLeft() bool {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	return c.life.leaving != nil
}

// Stop shuts down gossip and waits for the Cluster's goroutines and for a Leave in progress.
// Without a prior Leave, the other members must detect this node as dead. Concurrent and later
// calls wait for the first.
//
// memberlist goroutines that are in the middle of a probe exit when it completes, within a few
// probe intervals. They have no effect.
func (c *Cluster) Stop() {
	c.life.mu.Lock()
	was := c.life.phase
	left := c.life.leaving
	c.life.phase = phaseStopped
	c.life.mu.Unlock()
	switch was {
	case phaseStopped:
		<-c.life.stopped
		return
	case phaseRunning:
		if left != nil {
			<-left // memberlist panics when it leaves after its shutdown
		}
		c.life.cancel()
		if err := c.list.Shutdown(); err != nil {
			c.log.Warn().Err(err).Msg("gossip did not shut down cleanly")
		}
	}
	c.life.cancel()
	c.tasks.Wait()
	c.discovery.Wait()
	c.list.MuteLog()

	close(c.life.stopped)
}

// Failed delivers fatal errors, and buffers one. After the first, the caller must call Stop without
// Leave. The only such error is ErrNameTaken: another live process has won this node's name, as
// described at membership.Cluster.
func (c *Cluster) Failed() <-chan error { return c.life.failed }

// fail delivers a fatal error on Failed, unless one is pending.
func (c *Cluster) fail(err error) {
	select {
	case c.life.failed <- err:
		c.log.Error().Err(err).Msg("this node must stop")
	default:
	}
}

// Members returns all members that gossip knows, sorted by name, including those that recently died
// or left. It runs an in-memory push/pull, so use it for diagnostics and not per call. It fails
// with ErrNotRunning or the error of ctx.
func (c *Cluster) Members(ctx context.Context) ([]member.Info, error) {
	if !c.running() {
		return nil, ErrNotRunning
	}
	states, err := c.list.LocalState(ctx)
	if err != nil {
		if c.ctx.Err() != nil && !errors.Is(err, ErrNotRunning) {
			err = fmt.Errorf("%w: %w", ErrNotRunning, err)
		}
		return nil, err
	}
	members := make([]member.Info, 0, len(states))
	for _, s := range states {
		m, err := newMember(s)
		if err != nil || !s.Live() && s.Name != c.cfg.Name && c.roster.Since(s.Name).IsZero() { // invalid, or removed by Forget
			continue
		}
		m.Health = s.Health
		m.Incarnation = swim.RelativeIncarnation(m.Boot, s.Incarnation)
		m.Since = c.roster.Since(s.Name)
		m.UDPBlocked = s.Live() && c.updates.tcpOnly.has(s.Name, m.Boot)
		members = append(members, m)
	}
	sortMembers(members)
	return members, nil
}

// purpose selects an independent random sequence. With the same seed, each sequence repeats
// regardless of how many numbers the others have drawn.
type purpose uint64

const (
	forDiscovery purpose = iota
	forSuspicions
	forUpdates
	forLeaving
	forPauses
)

// random returns a generator for one goroutine, seeded by Config.RandSeed, p and the node's port.
func (c *Cluster) random(p purpose) *rand.Rand {
	return rand.New(rand.NewPCG(c.cfg.RandSeed, uint64(p)<<16|uint64(c.cfg.Advertise.Port())))
}

func sortMembers(members []member.Info) {
	slices.SortFunc(members, func(a, b member.Info) int { return strings.Compare(a.Name, b.Name) })
}

// Stats returns the counters of gossip, and the number of live members that are reachable by TCP but not by
// UDP. They are zero unless the Cluster is running.
func (c *Cluster) Stats() (stats member.GossipStats, blocked int) {
	if !c.running() {
		return stats, 0
	}
	return c.list.Stats(), len(c.updates.tcpOnly.members(c.roster))
}
