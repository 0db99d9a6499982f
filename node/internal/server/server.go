// Package server serves the calls that reach a node: from peers, from MessagePack-RPC clients, and
// from the node's own process. It checks the caller's role and the ownership of the key, applies
// admission control, runs the handler, and replies.
package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/workerpool"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/node/internal/epoch"
	"github.com/meshnode/meshnode/node/internal/guard"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/inflight"
	"github.com/meshnode/meshnode/node/internal/mprpc"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/sequencer"
)

type Config struct {
	Name         string // the node's name
	TLS          bool   // connections have verified identities
	Interceptors []rpc.ServerInterceptor
	Timeout      time.Duration     // of a method that declares none
	Memory       *admission.Memory // of the calls that wait for a slot
	Spill        float64           // the default of rpc.CallPolicy.Spill
	Handoffs     *handoff.Set      // their partition gates admit keyed calls
	Epochs       *epoch.Tracker

	Invoke        rpc.Invoker // routes the calls of MessagePack-RPC clients
	GatewayLimits mprpc.Limits
	Budget        *connlimit.Budget

	Codec *rpcwire.Codec
	Guard *guard.Guard
	Stats *stats.Stats
	Log   zerolog.Logger

	Announce func(service string) error // see announce.Announcer.AddService
}

// Server serves the calls of one node. It implements mux.Handler, mux.Inliner and mux.Orderer.
type Server struct {
	Gateway *mprpc.Gateway // serves MessagePack-RPC clients
	Policy  *policy.Enforcer

	cfg    Config
	ctx    context.Context
	router *routing.Router
	codec  *rpcwire.Codec
	guard  *guard.Guard
	stats  *stats.Stats

	log zerolog.Logger
	// Each logger has its own rate limit, so that a flood of one kind cannot hide the others.
	errorLog, auditLog, overloadLog zerolog.Logger

	running    atomic.Pointer[inflight.Counter] // counts running handlers; replaced by DrainHandlers
	handlers   registry
	loads      serviceLoads
	processors *admission.Queue // for the handlers that compute
	unserved   unserved
	followed   followedStreams
	workers    *workerpool.Pool
	waiters    sync.Pool           // of *waiter
	localOrder sequencer.Sequencer // orders local calls
}

// New returns a server without handlers. The contexts of local calls are canceled when ctx is done.
func New(ctx context.Context, router *routing.Router, cfg Config) *Server {
	s := &Server{
		cfg: cfg, ctx: ctx, router: router, codec: cfg.Codec, guard: cfg.Guard, stats: cfg.Stats, log: cfg.Log,
		errorLog: ratelog.Limit(cfg.Log, 100), auditLog: ratelog.Limit(cfg.Log, 1000), overloadLog: ratelog.Limit(cfg.Log, 1),
	}
	s.processors = admission.NewComputeQueue()
	s.loads.memory = cfg.Memory
	s.loads.timeout = cfg.Timeout
	s.loads.log = ratelog.Limit(cfg.Log, 5)
	s.Policy = policy.NewEnforcer(cfg.Log, func() { cfg.Stats.Add(stats.CallsDenied) })
	s.running.Store(inflight.New())
	s.workers = new(workerpool.Pool)
	s.Gateway = mprpc.New(mprpc.Config{
		Invoke: cfg.Invoke, Served: s.Spec, Untyped: s.isWildcard,
		Dropped: func(method, reason string) { router.Endpoint.DropOneWay(method, reason) },
		Self:    cfg.Name, Logger: cfg.Log, Limits: cfg.GatewayLimits, Budget: cfg.Budget,
	})
	return s
}

// CloseHandlers stops counting new handlers and rejects further local calls. The returned channel
// is closed when all handlers that started after the latest DrainHandlers have returned.
func (s *Server) CloseHandlers() <-chan struct{} { return s.running.Load().Close() }

// Close stops the idle worker goroutines.
func (s *Server) Close() { s.workers.Close() }
