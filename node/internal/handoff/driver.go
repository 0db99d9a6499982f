package handoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// ErrPartialExport marks an export that skipped some state, and is sent instead of retried.
var ErrPartialExport = errors.New("some state was not exported")

// State is the application's state. Its functions may run concurrently for different partitions.
// Only Interrupt and Size run while calls are in flight in the partition; but see Driver.Drain.
type State struct {
	Export func(partition uint32, w io.Writer) error
	// Import gets a nil reader and an empty name for a partition that no member holds.
	Import    func(partition uint32, from string, r io.Reader, merge bool) error
	Drop      func(partition uint32)
	Interrupt func(partition uint32)     // may be nil
	Size      func(partition uint32) int // in bytes; may be nil
}

// Cluster is a snapshot of the members that may hold a service's state, and of its table.
type Cluster struct {
	// Members serve the service, are not declared dead, and have not been proved to have exited. They are sorted by name.
	Members []Process
	Table   *router.Table   // of the service; empty while the node has not joined
	Changed <-chan struct{} // closed when there is a newer Cluster
	// Successor says that another member may own partitions soon: it is joining, standing by, or not verified.
	Successor bool
	// IsStopping says that the whole cluster is stopping: there is no other member of any service, or all are draining.
	IsStopping bool
	// HasOtherServer says that another member would own partitions at once if this node left.
	HasOtherServer bool
}

// Config configures a Driver. All fields but Rate and Takeovers are required.
type Config struct {
	Service    string
	Self       Process
	Partitions uint32
	State      State
	// InterruptAfter is how long a closing partition waits before it calls State.Interrupt.
	InterruptAfter time.Duration
	Rate           int  // limit of the bytes sent per second; 0: none
	Takeovers      bool // fallback owners may serve the service's keys without their state

	Cluster func() Cluster // returns the latest; must not block
	Mesh    rpc.Caller
	// Guard runs f, which calls State, and then done, even if f panics or exits its goroutine.
	Guard func(what string, f func() error, done func(error))
	Stats *stats.Stats
	Log   zerolog.Logger
}

// The delay of the machine's timer doubles within these bounds until the view changes.
const (
	minRetry = 50 * time.Millisecond
	maxRetry = time.Second
)

// Driver runs the handoff of one service at one node.
//
// Invariant: mu serializes the steps of the machine, and their actions are started in order before
// mu is released. Neither State nor the network is called with mu held. Nothing starts after ctx
// is done.
type Driver struct {
	cfg   Config
	ctx   context.Context
	gate  *Gate
	tasks sync.WaitGroup

	mu       sync.Mutex
	machine  *machine
	table    *router.Table   // of the machine's view
	changed  <-chan struct{} // of the latest Cluster that refresh has read
	retry    time.Duration
	progress chan struct{}          // closed at the next step; nil: nobody waits
	draining map[uint32]*time.Timer // of closing partitions; calls State.Interrupt
	jobs     jobQueue               // calls of State.Import and State.Drop
	queues   map[Process]*sendQueue
	brokeAt  map[Process]time.Time // when a batch to each peer last failed
	arrivals map[transfer]*arrival
	queries  map[Process]uint64 // the round of the query in flight to each member
	orphans  orphans
	drain    drainProgress
	stuck    []Wait           // those that were the same in the last two reports
	failures map[string]error // latest error by peer name; local imports use this node's name
	partial  error            // the latest ErrPartialExport since this node left the table
	// deadOwner is the member whose death has emptied the table, if any. It may still be alive.
	deadOwner string
	received  time.Time // when a copy was last imported
	paced     time.Time // earliest time of the next send under Config.Rate
}

// New returns a driver whose gate is closed. It works until ctx is done.
func New(ctx context.Context, cfg Config) *Driver {
	d := &Driver{
		cfg: cfg, ctx: ctx, machine: newMachine(cfg.Self, cfg.Partitions), table: cfg.Cluster().Table, retry: minRetry,
		draining: map[uint32]*time.Timer{}, queues: map[Process]*sendQueue{}, arrivals: map[transfer]*arrival{},
		brokeAt: map[Process]time.Time{}, queries: map[Process]uint64{}, failures: map[string]error{},
	}
	d.gate = newGate(cfg.Partitions, func(p uint32) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.sealLocked(p)
	})
	return d
}

func (d *Driver) Takeovers() bool { return d.cfg.Takeovers }

// Gate returns the gate that the service's keyed calls must pass.
func (d *Driver) Gate() *Gate { return d.gate }

// Run applies cluster changes. It returns when the context is done and its goroutines have exited.
func (d *Driver) Run() {
	report := time.NewTicker(reportInterval)
	defer report.Stop()
	var before []Wait
	for d.ctx.Err() == nil {
		select {
		case <-d.refresh():
		case <-report.C:
			before = d.logWaits(before)
		case <-d.ctx.Done():
		}
	}
	d.mu.Lock()
	for _, timer := range d.draining {
		timer.Stop()
	}
	d.mu.Unlock()
	d.tasks.Wait()
}

// Resumed closes the gate until the members have confirmed that none has taken over a partition.
// Call it when this process may have been declared dead, before it serves calls again.
func (d *Driver) Resumed() { d.step(resumed{}) }

// refresh gives the machine the latest view. The channel is closed when there is a newer one.
func (d *Driver) refresh() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.changed != nil && !pause.IsClosed(d.changed) { // Each query asks, and the list of members takes time to build.
		return d.changed
	}
	c := d.cfg.Cluster()
	d.changed = c.Changed
	old := d.machine.view
	next := newView(c.Members, c.Table.Owner)
	if next.digest == old.digest && c.Table.Fingerprint() == d.table.Fingerprint() {
		return c.Changed
	}
	for _, member := range old.members {
		if next.has(member) {
			continue
		}
		d.orphans.noteDeparture(member.Name)
		if d.table.Has(member.Name) { // a member that leaves gives up its keys first
			d.deadOwner = member.Name
		}
	}
	if c.Table.Len() > 0 {
		d.deadOwner = ""
		d.orphans.hasHadOwner = true
	}
	for _, q := range d.queues { // the machine may have another receiver for them now
		d.cancelQueuedLocked(q)
	}
	if c.Table.Has(d.cfg.Self.Name) {
		d.partial = nil
	}
	clear(d.failures)
	d.orphans.isLogged = false
	d.table = c.Table
	d.retry = minRetry
	d.stepLocked(viewChanged{next})
	return c.Changed
}

// awaitView waits until the machine's view satisfies ready, for at most timeout. A node that has
// not yet received a membership change uses it to delay a message instead of rejecting it.
func (d *Driver) awaitView(ctx context.Context, timeout time.Duration, ready func(*machine) bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for ctx.Err() == nil {
		changed := d.refresh()
		d.mu.Lock()
		ok := ready(d.machine)
		d.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (d *Driver) step(e event) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stepLocked(e)
}

// stepLocked applies an event and starts its actions. It also returns them.
func (d *Driver) stepLocked(e event) []action {
	if d.ctx.Err() != nil {
		return nil
	}
	actions := d.machine.step(e)
	for _, a := range actions {
		d.startLocked(a)
	}
	for _, a := range actions { // only now, because a later action may have reopened the gate
		if a, ok := a.(closeGate); ok {
			d.sealLocked(a.partition)
		}
	}
	if d.progress != nil {
		close(d.progress)
		d.progress = nil
	}
	return actions
}

func (d *Driver) startLocked(a action) {
	switch a := a.(type) {
	case openGate:
		d.stopDrainingLocked(a.partition)
		d.gate.open(a.partition)
	case closeGate:
		d.gate.close(a.partition)
	case importCopy:
		d.importLocked(a)
	case dropCopy:
		d.cfg.Stats.Add(stats.PartitionsSent)
		d.runLocked("Drop", func() error { d.cfg.State.Drop(a.partition); return nil }, func(error) { d.step(dropped(a)) })
	case sendCopy:
		d.enqueueLocked(a.transfer)
	case sendOutcome:
		d.arrivals[a.transfer].results <- Result{a.partition, a.outcome == accepted}
		delete(d.arrivals, a.transfer)
	case sendQuery:
		d.queryLocked(a.to, a.query)
	case sendAnswer: // the handler of the query returns it
	case setTimer:
		time.AfterFunc(d.retry, d.fireTimer)
		d.retry = backoff.Next(d.retry, minRetry, maxRetry)
	}
}

// fireTimer postpones the machine's timer while copies keep arriving. The missing partitions are
// then probably on their way, and asking all members for them would slow the transfers down.
func (d *Driver) fireTimer() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if wait := minRetry - time.Since(d.received); wait > 0 {
		time.AfterFunc(wait, d.fireTimer)
		return
	}
	d.stepLocked(timerFired{})
}

// sealLocked seals a closing partition without in-flight calls, and notifies the machine. If calls
// remain, it schedules their interruption.
func (d *Driver) sealLocked(p uint32) {
	switch {
	case d.machine.partitions[p].phase != closing || d.ctx.Err() != nil:
	case d.gate.trySeal(p):
		d.stopDrainingLocked(p)
		d.stepLocked(drained{p})
	case d.draining[p] == nil:
		d.draining[p] = time.AfterFunc(d.cfg.InterruptAfter, func() { d.interrupt(p) })
	}
}

func (d *Driver) stopDrainingLocked(p uint32) {
	if timer := d.draining[p]; timer != nil {
		timer.Stop()
		delete(d.draining, p)
	}
}

func (d *Driver) interrupt(p uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.draining[p] == nil || d.ctx.Err() != nil {
		return
	}
	d.cfg.Stats.Add(stats.HandoffInterrupts)
	d.cfg.Log.Warn().Uint32("partition", p).Dur("after_ms", d.cfg.InterruptAfter).Msg("a handoff waits for calls that are still in flight")
	if d.cfg.State.Interrupt == nil {
		return
	}
	permit, _ := d.gate.EnterNested(p) // so that no export runs beside State.Interrupt
	d.runLocked("Interrupt", func() error { d.cfg.State.Interrupt(p); return nil }, func(error) { permit.Release() })
}

func (d *Driver) importLocked(a importCopy) {
	var state io.Reader
	if arrival := d.arrivals[a.transfer]; arrival != nil {
		state = &stateReader{later: arrival.pieces}
	}
	isOrphan := state == nil && d.orphans.lastDeparted != "" // A departure during a slow import does not make it one.
	d.runLocked("Import", func() error { return d.cfg.State.Import(a.partition, a.peer.Name, state, a.merge) }, func(err error) {
		d.mu.Lock()
		defer d.mu.Unlock()
		switch {
		case err != nil:
			d.cfg.Stats.Add(stats.HandoffFailures)
			d.cfg.Log.Error().Err(err).Uint32("partition", a.partition).Str("from", a.peer.Name).Msg("import failed; it is retried")
			d.failures[cmp.Or(a.peer.Name, d.cfg.Self.Name)] = fmt.Errorf("import of partition %d: %w", a.partition, err)
		case state != nil:
			d.cfg.Stats.Add(stats.PartitionsReceived)
			d.received = time.Now()
		case isOrphan:
			d.reportOrphanLocked()
		}
		d.stepLocked(imported{a.partition, err == nil})
	})
}
