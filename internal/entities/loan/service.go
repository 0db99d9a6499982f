// Package loan runs transactions over several durable entities. The node that serves the call borrows the entities
// from their owners, runs all handlers on its copies, commits once, and sends the new states back.
//
// queue.go groups transactions into batches, and machine.go orders a batch's requests. Both are pure. batch.go drives
// them, borrower.go sends the requests along routes.go, and lender.go serves them. The runtime sees a Txn.
//
// Invariant: a loan only prevents wasted work. Any message may be lost, and any loan may expire unnoticed,
// because the commit checks the version of every entity that was read.
package loan

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/workerpool"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/backend/durable"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Service lends the entities of one node, and borrows for its transactions. It is safe for concurrent use.
type Service struct {
	ctx         context.Context // the node's lifetime
	node        *node.Node
	store       *storeclient.Client
	backendOf   func(kind string) *durable.Backend
	maxBody     int // of a request or reply, in bytes
	log         zerolog.Logger
	workers     *workerpool.Pool[func()]
	lender      *lender
	caller      rpc.Caller
	lastLoan    atomic.Uint64
	unreachable sync.Map // a lender that has failed → its relay, or ""; see avoid
	stats       struct {
		lent, expired, runs, commits, conflicts, busy, failed metrics.Counter
		wait                                                  metrics.Histogram
	}

	mu    sync.Mutex
	queue queue
}

// Config configures Serve.
type Config struct {
	Store *storeclient.Client
	// BackendOf returns nil unless the node serves the kind as a durable one.
	BackendOf func(kind string) *durable.Backend
	MaxBody   int // of a request or reply, in bytes
	Metrics   *metrics.Registry
	// ReportActivity is given the metrics that the node shows in its activity.
	ReportActivity func(runs, conflicts *metrics.Counter, wait *metrics.Histogram)
}

// Serve registers the lender's methods with n. ctx is done when n closes.
func Serve(ctx context.Context, n *node.Node, cfg Config) *Service {
	s := &Service{
		ctx: ctx, node: n, store: cfg.Store, backendOf: cfg.BackendOf, maxBody: cfg.MaxBody, log: ratelog.Limit(n.Logger(), 1),
		workers: workerpool.New(func(task func()) { task() }), queue: queue{claims: map[store.EntityID][]*queuedBatch{}},
	}
	s.caller = dispatch.IsolatedCaller{Caller: n, Go: s.workers.Submit}
	context.AfterFunc(s.ctx, s.workers.Close)
	s.lastLoan.Store(uint64(time.Now().UnixNano())) // differs after a restart
	s.lender = &lender{Service: s, grants: map[loanID]*grant{}}
	handle(s, lendMethod, func(r *lendRequest) string { return r.Loan.Lender }, s.lender.lend)
	handle(s, settleMethod, func(r *settleRequest) string { return r.Loan.Lender }, s.lender.settle)
	cfg.Metrics.Add(s.collect)
	cfg.ReportActivity(&s.stats.runs, &s.stats.conflicts, &s.stats.wait)
	return s
}

// roomFor returns how many bytes of records and events fit into one message to a node.
func (s *Service) roomFor(peer string) int {
	if peer == s.node.Name() {
		return math.MaxInt
	}
	return s.maxBody / 2
}

func (s *Service) collect(sink *metrics.Sink) {
	for _, f := range []struct {
		name, help string
		value      *metrics.Counter
	}{
		{"meshnode_transaction_runs_total", "Runs of handlers on borrowed participants. Far more of them than commits means that a hot key makes transactions share batches.", &s.stats.runs},
		{"meshnode_transaction_commits_total", "Batches of transactions that this node has committed. If it stalls while waits grow, a participant or the store is slow.", &s.stats.commits},
		{"meshnode_transaction_conflicts_total", "Batches that failed a version check, and ran again. A sustained rate means that loans expire, or that nodes cannot reach each other.", &s.stats.conflicts},
		{"meshnode_loans_total", "Entities that this node has lent to transactions. A rate far above that of other nodes indicates a hot participant.", &s.stats.lent},
		{"meshnode_loans_expired_total", "Lent entities that were not released in time. An increase means that a borrower has crashed, frozen or lost its connection.", &s.stats.expired},
		{"meshnode_loans_busy_total", "Requests for loans that gave up on a busy entity, so as not to delay the others. An increase indicates slow handlers or a hot key.", &s.stats.busy},
		{"meshnode_loans_failed_total", "Messages that a lender did not answer. An increase means that a node is unreachable from this one.", &s.stats.failed},
	} {
		sink.Family(f.name, f.help)
		sink.Counter(f.value.Load())
	}
	sink.Family("meshnode_transaction_wait_seconds", "Time that a transaction has waited for its participants. High values indicate slow handlers or a hot key.")
	sink.Histogram(&s.stats.wait)
}
