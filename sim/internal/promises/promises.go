// Package promises is the simulator's workload without a store. It checks what docs/guarantees.md promises for
// plain keyed calls, and nothing more.
//
// services.go has the simple services, and callers.go what each node does with them. pool.go has a service under load, with
// the scenario's options, jobs.go a shard group, cache.go a cache, and batch.go a second pool with
// large bodies. twins.go sends some keyed calls as items of a batch method, and batchorder.go sends long batches.
// links.go watches the network, and conditions.go decides from the scenario's faults when a promise applies.
package promises

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/sim/internal/options"
	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/certs"
)

// The names of the invariants.
const (
	invOwner      = "keys-run-on-their-owner"
	invOrder      = "no-late-attempts"
	invEpoch      = "epochs-bound-staleness"
	invAvailable  = "reachable-servers-answer"
	invHandoff    = "state-follows-keys"
	invFollow     = "streams-follow-keys"
	invCodes      = "outages-return-unavailable"
	invEviction   = "no-false-eviction"
	invDamping    = "majority-keeps-its-keys"
	invServing    = "most-servers-serve"
	invRollout    = "rollouts-hold"
	invLoss       = "only-lossy-members-yield"
	invQuorum     = "quorums-answer"
	invShardOnce  = "shard-keys-run-once"
	invShardIdle  = "shard-keys-keep-running"
	invShardState = "shard-state-follows-keys"
	invLimits     = "method-options-hold"
	invRecovery   = "calls-recover"
	invIsolation  = "callers-are-isolated"
	invMisses     = "epochs-last"
	invTakeover   = "no-lone-takeover"
	invOmission   = "no-false-exit"
	invPriority   = "priorities-hold"
	invBatchOrder = "batch-items-keep-order"
)

// Invariants describes what the workload checks.
func Invariants() []scenario.CheckCount {
	return []scenario.CheckCount{
		{Invariant: invOwner, Meaning: "a keyed call, or an item of a batch, runs only on its owner by that node's table, or on a fallback owner"},
		{Invariant: invOrder, Meaning: "once a call has succeeded, none of its attempts starts, or still runs on the node that answered"},
		{Invariant: invEpoch, Meaning: "a cache that compares epochs is stale for at most a second once the nodes reach each other, after a takeover even by UDP alone, and never beyond the epochs' lifetime"},
		{Invariant: invMisses, Meaning: "while a service's own servers have no fault, an epoch ends only by its lifetime"},
		{Invariant: invTakeover, Meaning: "a node that can call no other node takes over no key whose owner answers its gossip pings, even just after a stall"},
		{Invariant: invAvailable, Meaning: "an idempotent call succeeds if a path without loss and with at most one relay leads to its server"},
		{Invariant: invHandoff, Meaning: "with such paths, a node stops without an error, and the state of its keys moves"},
		{Invariant: invFollow, Meaning: "with such paths, a followed stream receives from the node that serves its key"},
		{Invariant: invCodes, Meaning: "a dead peer, or a known service without a live member, is Unavailable"},
		{Invariant: invEviction, Meaning: "no member is dropped by one that could reach it without loss, apart from outages shorter than the detection"},
		{Invariant: invOmission, Meaning: "no node takes a live process for exited, unless its sidecar fails together with something else"},
		{Invariant: invDamping, Meaning: "a process that has always reached most members is never held down"},
		{Invariant: invServing, Meaning: "no protection removes a server from a table, and at most a third of them, or one of two, are demoted"},
		{Invariant: invRollout, Meaning: "while a server of another version is in a table, the version of a rollout owns at most its percentage"},
		{Invariant: invLoss, Meaning: "a member reports loss only if several of its links lose packets: not for loss everywhere, one bad link, a partition or a busy processor"},
		{Invariant: invQuorum, Meaning: "a quorum of two succeeds while two of its three replicas are up, even if one loses a tenth of its packets"},
		{Invariant: invShardOnce, Meaning: "without freezes, a key of a shard group never runs twice at once; with crashes or partitions, that needs a quorum of the majority"},
		{Invariant: invShardIdle, Meaning: "while nodes only join and leave, such a key is idle for at most 2 s"},
		{Invariant: invShardState, Meaning: "with a handoff, its function starts with the state that the previous one has left"},
		{Invariant: invLimits, Meaning: "a method's concurrency is not exceeded, and only an idempotent call runs twice"},
		{Invariant: invRecovery, Meaning: "15 s after the faults and hold-downs, no call fails, and the median latency is at most twice the earlier one plus 50 ms"},
		{Invariant: invIsolation, Meaning: "below capacity, a fault of a caller fails no other caller's calls"},
		{Invariant: invPriority, Meaning: "a sheddable batch that fills the memory gets no critical call of another method rejected"},
		{Invariant: invBatchOrder, Meaning: "without rpc.Idempotent, a batch's items of one key run in order, at most once, and never if they fail as not executed"},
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

// Workload is safe for concurrent use. Call Start, Run, CheckRecovery and Stop, in this order.
type Workload struct {
	cfg        Config
	options    *options.Set
	authority  *certs.Authority // nil without TLS
	secrets    secrets
	conditions *conditions
	pool       *pool
	jobs       *jobs
	started    chan struct{} // closed by Start
	ended      chan struct{} // closed by Stop
	twins      twins
	appends    appendHistory
	booting    sync.Map // a node's index → its *process, from Configure until Setup

	mu        sync.Mutex
	processes int                  // started so far
	latest    map[int]int          // the id of each node's latest process
	acked     map[write]int        // the process that has answered each successful write, if writes are ordered
	database  map[string][]version // of each key, from version 1 on
}

// New returns a workload that makes no calls before Start.
func New(cfg Config) (*Workload, error) {
	set, err := options.Parse(cfg.Scenario.Options)
	if err != nil {
		return nil, err
	}
	w := &Workload{cfg: cfg, options: set, started: make(chan struct{}), ended: make(chan struct{}), latest: map[int]int{}, acked: map[write]int{}, database: map[string][]version{}}
	w.conditions = newConditions(&w.cfg, set)
	w.pool = newPool(w)
	w.jobs = newJobs()
	w.twins = newTwins(set)
	w.secrets = secrets{mode: set.Secret, start: time.Now()}
	if set.HasTLS {
		w.authority, err = certs.NewAuthority(certs.AuthorityOptions{Valid: 2 * forever})
	}
	return w, err
}

// Configure applies the scenario's options to a new process of node i.
func (w *Workload) Configure(i int, cfg *node.Config) {
	w.options.Configure(cfg)
	p := &process{Workload: w, index: i, clientConfig: w.options.Client}
	p.clientConfig.Network = cfg.Network
	p.clientConfig.Logger = zerolog.Nop()
	w.booting.Store(i, p)
	cfg.Interceptors.Server = []rpc.ServerInterceptor{p.intercept}
	p.firstRound = w.secrets.presentRound()
	cfg.Secret = w.secrets.in(p.firstRound)
	if w.authority != nil {
		cfg.TLS = w.tlsOf(must(w.authority.IssueNode(cfg.Name, forever)))
		cfg.Gossip.Insecure = true
	}
}

func (w *Workload) tlsOf(pair *certs.Pair) *transport.TLS {
	credentials := &transport.Credentials{Certificate: must(tls.X509KeyPair(pair.Cert, pair.Key)), CAs: x509.NewCertPool()}
	credentials.CAs.AppendCertsFromPEM(w.authority.Pair().Cert)
	return must(transport.NewTLS(transport.TLSConfig{Load: func() (*transport.Credentials, error) { return credentials, nil }}))
}

// must is for Configure and Setup, whose panic fails the start of their node.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Setup prepares the process that Configure has configured.
func (w *Workload) Setup(i int, n *node.Node) {
	booted, _ := w.booting.LoadAndDelete(i)
	p := booted.(*process)
	p.node = n
	w.mu.Lock()
	w.processes++
	w.latest[i] = w.processes
	p.id = w.processes
	w.mu.Unlock()
	if w.authority != nil {
		p.clientConfig.TLS = w.tlsOf(must(w.authority.IssueClient("caller", forever)))
	}
	w.conditions.booted(i)
	p.serve()
	go p.run()
	go w.secrets.follow(n, p.firstRound, p.id)
}

// Start makes all nodes begin their calls, and returns once it has measured those without faults.
func (w *Workload) Start(ctx context.Context) {
	w.conditions.begin(time.Now().Add(warmUp + window))
	close(w.started)
	pause.Sleep(ctx, warmUp)
	w.pool.baseline = w.pool.measure(ctx)
}

// Run follows the faults until ctx is done. The scenario's timeline starts with it.
func (w *Workload) Run(ctx context.Context) {
	for pause.Sleep(ctx, sampleInterval) {
		w.conditions.sampleLinks()
		w.checkIdleJobs()
		w.checkDemotions()
	}
}

// FaultBegan samples the links at once, because a call can fail before the next periodic sample.
func (w *Workload) FaultBegan() { w.conditions.sampleLinks() }

// Stop ends the calls.
func (w *Workload) Stop() { close(w.ended) }

// Stopped checks the result of a graceful stop.
func (w *Workload) Stopped(name string, began time.Time, err error) {
	if errors.Is(err, sim.ErrDown) {
		return
	}
	if i := w.conditions.indexOf(name); w.conditions.promiseService(i, counterService, began) && w.conditions.calmSince(began) {
		w.cfg.Check(invHandoff, err == nil, "%s failed to stop: %v", name, err)
	}
	if err != nil {
		w.conditions.disturb()
	}
}

// process is one run of a node.
type process struct {
	*Workload
	index        int
	id           int
	firstRound   int // of the secrets
	node         *node.Node
	views        viewClock
	clientConfig client.Config // of the non-members on its host, which share its faults
}

// isAlive reports whether the process has neither crashed nor exited.
func (p *process) isAlive() bool { return p.cfg.Cluster.Node(p.index) == p.node }
