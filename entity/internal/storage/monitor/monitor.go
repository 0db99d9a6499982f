// Package monitor decides whether a node may use its store. It binds the node to one store, reports to
// the cluster whether the node can use it, and keeps the relation of store time to wall time.
package monitor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/internal/storage/agreement"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/control/singleton"
	"github.com/meshnode/meshnode/internal/disk"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
)

const (
	checkInterval = time.Second            // between checks, once the store has answered
	firstInterval = 200 * time.Millisecond // between checks, until the store first answers
	// A node gives up its keys after its checks have failed for downAfter, which outlasts a failover. It
	// takes them back after they have passed for upAfter.
	downAfter = 3 * time.Second
	upAfter   = 2 * time.Second
	// The store counts as slow from a check that takes slowCheck, until the checks have been quicker for slowFor. slowCheck is far
	// below their timeout, so a store that is equally slow for all nodes does not time out for one while it is fast for another.
	slowCheck = 2 * time.Second
	slowFor   = 5 * time.Second
)

// monitor checks the store of one node.
//
// Invariant: gateOpen is set only while the latest answer came from the store that the node is bound to, and
// its clock had been corrected for any downtime.
type monitor struct {
	node    *node.Node
	client  *storeclient.Client
	log     zerolog.Logger
	storage Storage
	wall    func() time.Time
	disk    disk.FS
	idFile  string // may be empty
	cluster string // the name of the node's cluster

	maxDowntime time.Duration

	gateOpen atomic.Bool
	resumed  atomic.Bool                 // a check has found the store resumed since the timekeeper last read a majority
	latest   atomic.Pointer[observation] // nil until a check has passed
	foreign  atomic.Pointer[string]      // why the database is another cluster's; nil if it is not
	checks   atomic.Uint64               // that have begun

	lock          chan struct{} // guards the fields below; not a mutex, because a check waits for the store
	state         agreement.StoreState
	published     agreement.StoreState
	saved         binding   // what idFile holds
	shared        bool      // a member has confirmed that it uses the same database
	incompatible  bool      // state.Refusal is a store.ErrIncompatible
	comparisons   int       // attempts of excludeClone
	wasUp         bool      // state.Down has been empty
	changingSince time.Time // since when the checks contradict state.Down; zero if the latest does not
	quickSince    time.Time // since when no check is slow; zero if the latest is
	failure       error     // of the latest check; nil if it has passed
	resumingSince time.Time // since when the node waits for the clocks of the members; zero if it does not
}

type observation struct {
	clock      storeclient.Clock
	serverSkew *time.Duration // of the database server's wall clock; nil if there is none
}

// Storage tells the cluster about this node's store, and compares it with those of the other members.
type Storage interface {
	// SetStore reports the state of the node's store.
	SetStore(agreement.StoreState)
	// FailIfTooOld stops the node if a cluster version or an error shows that its release is too old.
	FailIfTooOld(active int, err error)
	// StoreID returns the ID of the latest state.
	StoreID() uint64
	// ClusterVersion returns the Version of the latest state.
	ClusterVersion() int
	// Refusal returns why the node must not serve a kind, or "" if it may. For the kind "" it returns
	// why the node must not use its store at all.
	Refusal(kind string) string
}

// Config configures Start.
type Config struct {
	Client    *storeclient.Client
	Cluster   string      // the name of the node's cluster
	Backend   store.Store // of Client
	Storage   Storage
	Metrics   *metrics.Registry
	Registers singleton.Registers
	// IDFile, if not empty, is where on Disk the node remembers the store's id across restarts.
	IDFile string
	Disk   disk.FS
	Wall   func() time.Time // reads the node's wall clock
	Retime retimeFunc       // delivery.Retime
	// MaxDowntime is the longest step forward for which the wall clocks of the members are trusted.
	MaxDowntime time.Duration
}

// Start sets the gate of cfg.Client, and monitors its store until ctx is done. It serves admin.StoreStatus and
// admin.StoreInit, unless the store does. Call it before n starts.
//
// Whatever bypasses cfg.Client must first call checkCluster, which fails for the database of another cluster.
func Start(ctx context.Context, n *node.Node, cfg Config) (checkCluster func(context.Context) error) {
	m := &monitor{
		node:    n,
		client:  cfg.Client,
		log:     n.Logger(),
		storage: cfg.Storage,
		wall:    cfg.Wall,
		disk:    cfg.Disk,
		idFile:  cfg.IDFile,
		cluster: cfg.Cluster,
		lock:    make(chan struct{}, 1),

		maxDowntime: cfg.MaxDowntime,
	}
	m.client.Gate = m.gate
	m.state.Down = "it has not answered yet"
	m.loadID()
	m.publish()
	cfg.Metrics.Add(m.collect)
	serveAdmin(n, m.storage, m.client, cfg.Backend)
	readClockVersion.Handle(n, m.serveClockVersion)
	admin.StoreConfirmTime.Handle(n, m.confirmTime)
	admin.StoreAdopt.Handle(n, m.adopt)
	m.serveVersion(cfg.Backend)
	go m.run(ctx)
	job := &singleton.Job{Node: n, Registers: cfg.Registers, Service: "mesh", Key: "timekeeper", Eligible: agreement.CanUseStore}
	go (&timekeeper{monitor: m, job: job, retime: cfg.Retime}).run(ctx)
	return m.checkCluster
}

func (m *monitor) loadID() {
	if m.idFile == "" {
		return
	}
	saved, err := readBinding(m.disk, m.idFile)
	if err == nil {
		m.saved = saved
		m.state.ID = saved.id
		m.storage.FailIfTooOld(saved.version, nil)
	} else if !errors.Is(err, fs.ErrNotExist) {
		m.state.Refusal = fmt.Sprintf("cannot read the id of this node's store from %s: %v; check --store, delete that file, and restart the node", m.idFile, err)
	}
}

func (m *monitor) run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := m.node.Changed()
		wait := checkInterval
		if _ = m.check(ctx); m.gateOpen.Load() { // the state holds the error
			changed = nil
		} else {
			wait = firstInterval
		}
		select {
		case <-time.After(wait):
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// errRefused makes calls fail at once, instead of waiting for the store.
type errRefused string

func (e errRefused) Error() string   { return string(e) }
func (e errRefused) Unwrap() []error { return []error{store.ErrUnavailable, store.ErrNoQuorum} }

// gate fails unless the node may use the store. While it may not, it checks at once, so that calls
// succeed as soon as possible.
func (m *monitor) gate(ctx context.Context) (err error) {
	if !m.gateOpen.Load() {
		err = m.check(ctx)
	}
	if refusal := m.storage.Refusal(""); refusal != "" {
		return errRefused(refusal)
	}
	return err
}

// check inspects the store, and publishes the result. It returns why the store cannot be used.
func (m *monitor) check(ctx context.Context) error {
	wasOpen := m.gateOpen.Load()
	earlierChecks := m.checks.Load()
	select {
	case m.lock <- struct{}{}:
		defer func() { <-m.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !wasOpen && m.gateOpen.Load() { // another check has just passed
		return nil
	}
	if m.checks.Load() > earlierChecks && m.failure != nil {
		// A check has begun and failed meanwhile. If each waiter made its own, the last would wait for all their timeouts.
		return m.failure
	}
	m.checks.Add(1)
	err := m.checkLocked(ctx)
	m.failure = nil
	if ctx.Err() == nil {
		m.failure = err
	}
	return err
}

func (m *monitor) checkLocked(ctx context.Context) error {
	began := time.Now()
	info, clock, err := m.client.Inspect(ctx)
	m.storage.FailIfTooOld(info.ClusterVersion, err)
	m.refuseIncompatible(err)
	m.bind(info.ID)
	if isDatabase := !info.Wall.IsZero(); err == nil && isDatabase {
		err = m.checkOwner(ctx)
	}
	if refusal := m.refusal(); refusal != "" {
		m.gateOpen.Store(false)
		err = errRefused(refusal)
	} else if err == nil && info.Resumed {
		m.gateOpen.Store(false)
		m.resumed.Store(true)
		err = m.resume(ctx, info, clock)
	}
	if err == nil && !info.Wall.IsZero() {
		err = m.excludeClone(ctx, clock)
	}
	if err == nil { // before the gate first opens
		m.state.Restoring, err = m.client.DetectRestore(ctx)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	down := info.Degraded
	if err != nil {
		down = err.Error()
	} else {
		m.observe(info, clock)
	}
	m.setDown(down)
	m.setSlow(time.Since(began))
	m.publish()
	if err == nil {
		m.gateOpen.Store(true)
		m.saveID()
	}
	return err
}

// refusal returns why the node must not use the store, or "".
func (m *monitor) refusal() string {
	if why := m.foreign.Load(); why != nil && m.state.Refusal == "" {
		return *why
	}
	return m.state.Refusal
}

// publish reports the state if it has changed.
func (m *monitor) publish() {
	state := m.state
	if state.Refusal = m.refusal(); state != m.published {
		m.published = state
		m.storage.SetStore(state)
	}
}

// refuseIncompatible refuses a store from a check that finds it incompatible until one that passes. Unlike an outage,
// that makes the node unready even if no member can use the store, which stops the rollout of the wrong release.
func (m *monitor) refuseIncompatible(err error) {
	switch {
	case m.state.Refusal == "" && errors.Is(err, store.ErrIncompatible):
		m.incompatible = true
		m.state.Refusal = err.Error()
	case m.incompatible && err == nil:
		m.incompatible = false
		m.state.Refusal = ""
	default:
		return
	}
	m.publish() // also if the check is canceled
}

// bind compares the id of the store that has answered, if any, with the one that the node is bound to.
func (m *monitor) bind(id uint64) {
	switch s := &m.state; {
	case id == 0 || id == s.ID || s.Refusal != "":
	case s.ID == 0:
		s.ID = id
	case m.saved.id != 0:
		s.Refusal = fmt.Sprintf("this node's data directory belongs to the store %016x, but its settings lead to %016x; correct them, "+
			"or to change stores, delete %s; then restart the node", s.ID, id, m.idFile)
	default:
		s.Refusal = fmt.Sprintf("this node has used the store %016x, which was replaced by %016x; restart the node to change stores", s.ID, id)
	}
}

// saveID writes idFile once the members have accepted this node's store.
func (m *monitor) saveID() {
	self, _ := m.node.Members().Find(m.node.Name())
	current := binding{m.state.ID, m.state.Version}
	if m.idFile == "" || m.saved == current || !agreement.Of(self).Usable {
		return
	}
	if err := disk.WriteFile(m.disk, m.idFile, fmt.Appendf(nil, "%016x\n%d\n", current.id, current.version)); err != nil {
		m.log.Warn().Err(err).Msg("cannot save the id of the store")
		return
	}
	m.saved = current
}

func (m *monitor) observe(info store.Info, clock storeclient.Clock) {
	m.state.Version = info.ClusterVersion
	o := &observation{clock: clock}
	if !info.Wall.IsZero() && !info.Resumed {
		o.serverSkew = new(info.Wall.Sub(info.Now.Add(clock.Majority())))
	}
	m.latest.Store(o)
	m.resumingSince = time.Time{}
}

// setDown updates the state with hysteresis. down is empty after a check without any problem.
func (m *monitor) setDown(down string) {
	delay := downAfter
	if down == "" {
		delay = upAfter
	}
	flips := (down == "") != (m.state.Down == "")
	if !lasted(&m.changingSince, flips, delay) && flips && m.wasUp {
		return
	}
	m.state.Down = down
	m.changingSince = time.Time{}
	m.wasUp = m.wasUp || down == ""
}

// setSlow updates the state after a check. A single quick one proves nothing, because a slow store has those too.
func (m *monitor) setSlow(took time.Duration) {
	if lasted(&m.quickSince, took < slowCheck, slowFor) {
		m.state.Slow = false
	} else if took >= slowCheck {
		m.state.Slow = true
	}
}

func (m *monitor) collect(s *metrics.Sink) {
	self, _ := m.node.Members().Find(m.node.Name())
	s.Family("meshnode_store_usable", "1 if this node can use its store. Otherwise it gives up its durable keys to the members that can.")
	if agreement.Of(self).Usable {
		s.Gauge(1)
	} else {
		s.Gauge(0)
	}
	s.Family("meshnode_store_commits_lost", "1 if the store has lost commits that this node had seen, until the node restarts.")
	if m.client.Lost() != "" {
		s.Gauge(1)
	} else {
		s.Gauge(0)
	}
	m.collectDowntime(s)
	s.Family("meshnode_clock_skew_seconds", "How far the wall clock of this node, or of its database, is ahead of the majority's. Stored data is not affected. Alert on more than a few seconds in either direction.", "clock")
	if o := m.latest.Load(); o != nil {
		s.Gauge(m.wall().Sub(m.client.Wall()).Seconds(), "node")
		if o.serverSkew != nil {
			s.Gauge(o.serverSkew.Seconds(), "database")
		}
	}
}
