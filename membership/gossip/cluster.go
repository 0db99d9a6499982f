package membership

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// Cluster is this process's view of a cluster and its part in it. Start takes it from new to
// running, and Stop to stopped, once each. Its methods are safe for concurrent use.
//
// # Names
//
// A name belongs to one live process. The Join of a second one fails with ErrNameTaken, before the
// first one hears of it. A process that crashed may come back under its name. At the same address
// it can do so at once. At another address it can do so as soon as the cluster has noticed the
// crash, and Join waits for that.
//
// Two live processes of one name can still meet, for example when two clusters or the two sides of
// a partition merge. Then the one that is younger by boot id gets ErrNameTaken on Failed. The older
// one gets it only if no member knows it any more, as after a long pause in which another process
// took its place.
//
// # Crashes and partitions
//
// Until a crash is noticed, the member stays in the snapshot, even while it is suspect. Every
// rejoin interval (Local 2 s, LAN 15 s, WAN 60 s) each node tries up to 32 missing processes: seeds
// and lost members. So the sides of a partition merge again however long they were apart, up to a
// day. A node that all others are gone from tries its seeds as it did at the start.
type Cluster struct {
	cfg    Config
	tune   tuning
	log    limitedLog
	gossip atomic.Pointer[gossip] // nil before Start; callbacks of memberlist must not take life.mu

	// What this node knows.
	own        ownMeta
	roster     *roster
	tombstones tombstones
	publish    publisher
	awakeUntil atomic.Pointer[time.Time] // the last check for a pause, plus pauseBound; see Overslept

	// How it finds members, and they find it.
	join       joiner
	candidates candidates
	merges     mergeDetector
	conflicts  conflicts
	reachLimit *reachLimiter

	// What it tells others itself, besides gossip.
	updates    *updateQueue
	suspicions chan suspicion
	damping    *damping

	ctx   context.Context // from New to Stop
	tasks sync.WaitGroup
	life  lifecycle
}

// lifecycle is the part of a Cluster that changes when it starts, leaves and stops.
type lifecycle struct {
	cancel  context.CancelFunc // ends the context of the Cluster
	lines   *logWriter         // memberlist's log
	failed  chan error         // see Failed
	stopped chan struct{}      // closed when Stop is done
	news    atomic.Pointer[broadcasts]

	mu      sync.Mutex
	phase   phase
	list    *memberlist.Memberlist // nil before Start
	leaving chan struct{}          // nil before Leave; closed when the leave message is out
	leftErr error                  // the error of Leave; read it only once leaving is closed
}

type phase uint8

const (
	phaseNew phase = iota
	phaseRunning
	phaseStopped // or stopping
)

// quietPeriod is how long one kind of event stays out of the log after it was logged.
const quietPeriod = 10 * time.Second

// New checks the configuration and returns a Cluster that does nothing yet. If Start succeeds, the
// caller must call Stop. Errors: ErrConfig, ErrSeed, ErrKey, ErrBadMeta, and ErrMetaTooLarge with
// the sizes.
func New(cfg Config) (*Cluster, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	c := &Cluster{
		cfg: cfg, tune: cfg.Profile.tuning(), log: limitedLog{Logger: cfg.Logger, throttle: throttle{period: quietPeriod}},
		roster:     newRoster(),
		publish:    newPublisher(),
		join:       joiner{wake: make(chan struct{}, 1), known: usablePeers(&cfg)},
		conflicts:  conflicts{ch: make(chan conflict, conflictBacklog)},
		reachLimit: newReachLimiter(),
		updates:    newUpdateQueue(),
		suspicions: make(chan suspicion, suspicionBacklog),
		life: lifecycle{
			lines: newLogWriter(cfg.Logger), failed: make(chan error, 1), stopped: make(chan struct{}),
		},
	}
	c.life.lines.onPacketLoss, c.life.lines.onSuspect = c.addPacketLoss, cfg.Events.OnSuspect
	for _, text := range cfg.Join.Seeds {
		seed, err := ParseSeed(text)
		if err != nil {
			return nil, err
		}
		c.join.seeds = append(c.join.seeds, seed)
	}
	c.damping = newDamping(&c.tune, cfg.Damping)
	c.candidates.init(&c.tune, cfg.Planted.FoundAlone)
	if err := c.own.init(cfg.Meta); err != nil {
		return nil, err
	}
	c.publish.snap.Store(&Snapshot{Self: cfg.Name})
	c.ctx, c.life.cancel = context.WithCancel(context.Background())
	return c, nil
}

// Start begins to gossip, alone. When it returns, the first snapshot is published and holds this
// node. Errors: ErrNotRunning if the Cluster was started or stopped before.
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
	conf := c.tune.config()
	conf.Name, conf.Label, conf.SecretKey = c.cfg.Name, c.cfg.Cluster, c.cfg.GossipKey
	conf.BindAddr, conf.BindPort = c.cfg.Advertise.Addr().String(), int(c.cfg.Advertise.Port())
	conf.AdvertiseAddr, conf.AdvertisePort = conf.BindAddr, conf.BindPort
	conf.Logger = log.New(c.life.lines, "", 0)
	d := delegate{c}
	conf.Delegate, conf.Events, conf.Alive, conf.Merge, conf.Conflict, conf.Ping = d, d, d, d, d, d
	g := newGossip(c.ctx, &c.cfg, c.roster.livesAt, c.noteSender)
	conf.Transport = g
	c.gossip.Store(g)
	list, err := memberlist.Create(conf)
	if err != nil {
		_ = g.Shutdown()
		return fmt.Errorf("membership: start gossip: %w", err)
	}
	news := broadcastsOf(list, conf.UDPBufferSize)
	if c.life.news.Store(news); news == nil {
		c.log.Warn().Msg("this version of memberlist keeps its news where this node does not find it: some may be lost")
	}
	if !setIncarnation(list, firstIncarnation(c.cfg.Meta.Boot)) {
		c.log.Warn().Msg("this version of memberlist keeps its incarnation where this node does not find it: what is said of a former process may count for this one")
	}
	g.startReading()
	c.life.phase, c.life.list = phaseRunning, list
	c.tasks.Go(c.publishLoop)
	c.tasks.Go(c.conflictLoop)
	c.tasks.Go(c.discoveryLoop)
	c.tasks.Go(c.candidateLoop)
	c.tasks.Go(c.suspectLoop)
	c.tasks.Go(c.pauseLoop)
	c.tasks.Go(c.updateLoop)
	c.tasks.Go(c.dampLoop)
	return nil
}

// running returns the transport and the memberlist of a running Cluster, or ErrNotRunning.
func (c *Cluster) running() (*gossip, *memberlist.Memberlist, error) {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	if c.life.phase != phaseRunning {
		return nil, nil, ErrNotRunning
	}
	return c.gossip.Load(), c.life.list, nil
}

// ServeStream takes over an inbound stream that starts with the label byte 244. The owner of the
// port passes each of them. Nothing may have been read from it. ServeStream returns at once. The
// stream is closed when it has been served, or right away if the Cluster is not running.
func (c *Cluster) ServeStream(conn net.Conn) {
	g, _, err := c.running()
	if err != nil {
		_ = conn.Close()
		return
	}
	g.accept(c.sniff(conn))
}

// Leave announces to the others that this node leaves. It waits until the message is out, at most 2
// s (Local), 5 s (LAN) or 10 s (WAN). Until Stop, the node still answers and follows the others,
// but its own snapshots no longer hold it. It cannot come back. Errors: ErrNotRunning,
// ErrLeaveUnconfirmed, or that of ctx. When ctx ends, the message still goes out.
func (c *Cluster) Leave(ctx context.Context) error {
	timeout := c.tune.leave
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
		list := c.life.list
		c.tasks.Go(func() {
			defer close(left)
			due := time.Now().Add(timeout)
			if err := list.Leave(timeout); err != nil {
				c.life.leftErr = fmt.Errorf("%w within %v", ErrLeaveUnconfirmed, timeout)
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

// hasLeft reports whether Leave was called.
func (c *Cluster) hasLeft() bool {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	return c.life.leaving != nil
}

// Stop ends gossip and waits for all goroutines of the Cluster, and for a Leave in progress.
// Without a Leave before it, the others have to detect this node as dead. Later calls wait for the
// first one.
//
// Goroutines of memberlist that are in the middle of a probe end with that probe, a few probe
// intervals later at most. They have no socket to use and no effect.
func (c *Cluster) Stop() {
	c.life.mu.Lock()
	was, left := c.life.phase, c.life.leaving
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
		if err := c.life.list.Shutdown(); err != nil {
			c.log.Warn().Err(err).Msg("gossip did not shut down cleanly")
		}
	}
	c.life.cancel()
	c.tasks.Wait()
	c.life.lines.muted.Store(true)
	close(c.life.stopped)
}

// Failed delivers at most one error, for which this node must stop without Leave. So far that is
// only ErrNameTaken, after this node has joined. Either an older live process of its name has
// turned up, or the cluster believed this node dead for so long that a younger process has its
// name.
func (c *Cluster) Failed() <-chan error { return c.life.failed }

// fail delivers on Failed an error that this node must stop for.
func (c *Cluster) fail(err error) {
	select {
	case c.life.failed <- err:
		c.log.Error().Err(err).Msg("this node must stop")
	default:
	}
}

// Members returns every member that this node's gossip knows, sorted by name. That includes the
// dead, and for a while those that left. It costs a push/pull through an in-memory pipe, so it is
// meant for diagnostics and not for every call. Errors: ErrNotRunning, ErrBadState, or that of ctx.
func (c *Cluster) Members(ctx context.Context) ([]Member, error) {
	states, err := c.localStates(ctx)
	if err != nil {
		if c.ctx.Err() != nil {
			err = fmt.Errorf("%w: %w", ErrNotRunning, err)
		}
		return nil, err
	}
	members := make([]Member, 0, len(states))
	for i := range states {
		s := &states[i]
		meta, err := decodeMeta(s.Meta)
		if err != nil {
			continue
		}
		m := newMember(s.Name, s.Addr, meta)
		m.Health, m.Incarnation, m.Since = s.Health, ownIncarnation(meta.Boot, s.Incarnation), c.roster.since(s.Name)
		m.PacketsLost = s.live() && c.updates.packetLoss.has(s.Name, m.Boot)
		members = append(members, m)
	}
	sortMembers(members)
	return members, nil
}

// purpose is what random numbers are used for. Each purpose has its own sequence. So a run with the
// same seed repeats them, whatever the other purposes have drawn.
type purpose uint64

const (
	forDiscovery purpose = iota
	forSuspicions
	forUpdates
	forLeaving
	forPauses
)

// random returns a source of random numbers for one goroutine.
func (c *Cluster) random(p purpose) *rand.Rand {
	return rand.New(rand.NewPCG(c.cfg.RandSeed, uint64(p)<<16|uint64(c.cfg.Advertise.Port())))
}

// randomMembers returns at most most random live members, without this node and those named in but.
func (c *Cluster) randomMembers(rnd *rand.Rand, most int, but ...string) []Member {
	others := slices.DeleteFunc(c.roster.members(), func(m Member) bool {
		return m.Name == c.cfg.Name || slices.Contains(but, m.Name)
	})
	rnd.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return others[:min(len(others), most)]
}
