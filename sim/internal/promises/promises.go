// Package promises is the simulator's workload without a store. It checks what docs/concepts/guarantees.md promises for
// plain keyed calls, and nothing more.
//
// services.go has the four services, callers.go what each node does with them, and conditions.go decides from the scenario's
// faults when a promise applies.
package promises

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/sim/scenario"
)

// The names of the invariants.
const (
	invOrder     = "no-late-attempts"
	invEpoch     = "epochs-bound-staleness"
	invAvailable = "reachable-servers-answer"
	invHandoff   = "state-follows-keys"
	invFollow    = "streams-follow-keys"
	invCodes     = "outages-return-unavailable"
	invEviction  = "no-false-eviction"
)

// Invariants describes what the workload checks.
func Invariants() []scenario.CheckCount {
	return []scenario.CheckCount{
		{Invariant: invOrder, Meaning: "once a call has succeeded, none of its attempts starts, or still runs on the node that answered"},
		{Invariant: invEpoch, Meaning: "a cache that compares epochs is stale for at most a second once the nodes reach each other"},
		{Invariant: invAvailable, Meaning: "an idempotent call succeeds if a path without loss and with at most one relay leads to its server"},
		{Invariant: invHandoff, Meaning: "with such paths, a node stops without an error, and the state of its keys moves"},
		{Invariant: invFollow, Meaning: "with such paths, a followed stream receives from the node that serves its key"},
		{Invariant: invCodes, Meaning: "a dead peer, or a known service without a live member, is Unavailable"},
		{Invariant: invEviction, Meaning: "without packet loss, no member is dropped by one that could reach it throughout"},
	}
}

// Config connects the workload to a run. All fields are required.
type Config struct {
	Scenario *scenario.Scenario
	Plan     scenario.Plan
	Cluster  *sim.Cluster
	Control  sim.Control
	Check    func(invariant string, ok bool, format string, args ...any)
	Done     func(took time.Duration, err error) // counts a call
}

// Workload is safe for concurrent use.
type Workload struct {
	cfg        Config
	conditions *conditions
	started    chan struct{} // closed by Run
	ended      chan struct{} // closed when Run's context is done

	mu        sync.Mutex
	processes int                    // started so far
	acked     map[write]int          // the process that has answered each successful write to a register
	database  map[string][]time.Time // when each version of a key was written, from version 1 on
}

// New returns a workload that makes no calls before Run.
func New(cfg Config) *Workload {
	w := &Workload{cfg: cfg, started: make(chan struct{}), ended: make(chan struct{}), acked: map[write]int{}, database: map[string][]time.Time{}}
	w.conditions = newConditions(&w.cfg)
	return w
}

// Setup prepares a new process of node i.
func (w *Workload) Setup(i int, n *node.Node) {
	w.mu.Lock()
	w.processes++
	p := &process{Workload: w, index: i, id: w.processes, node: n}
	w.mu.Unlock()
	w.conditions.booted(i)
	p.serve()
	go p.run()
}

// Run makes calls from all nodes until ctx is done. The scenario's timeline starts with it.
func (w *Workload) Run(ctx context.Context) {
	w.conditions.begin()
	close(w.started)
	defer close(w.ended)
	for pause.For(ctx, sampleInterval) {
		w.conditions.sampleLinks()
	}
}

// Stopped checks the result of a graceful stop.
func (w *Workload) Stopped(name string, began time.Time, err error) {
	if errors.Is(err, sim.ErrDown) {
		return
	}
	if w.conditions.promiseService(counterService, began) {
		w.cfg.Check(invHandoff, err == nil, "%s failed to stop: %v", name, err)
	}
	if err != nil {
		w.conditions.disturb()
	}
}

// process is one run of a node.
type process struct {
	*Workload
	index int
	id    int
	node  *node.Node
}
