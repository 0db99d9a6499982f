// Package server serves the calls that reach a node: from peers, from MessagePack-RPC clients, and
// from the node's own process. It checks the caller's role and the ownership of the key, applies
// admission control, runs the handler, and replies.
package server

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/codec/mprpc"
	"github.com/meshnode/meshnode/internal/ratelog"
	"github.com/meshnode/meshnode/internal/simulation/simhook"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/internal/workerpool"
	"github.com/meshnode/meshnode/node/internal/guard"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/inflight"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// Config configures a Server.
type Config struct {
	Name         string // of the node
	TLS          bool   // connections have verified identities
	Interceptors []rpc.ServerInterceptor
	Admission    *admission.Config // of each service; nil: no adaptive admission
	Spill        float64           // the default of rpc.CallPolicy.Spill
	Handoffs     *handoff.Set      // their gates admit keyed calls

	Invoke        rpc.Invoker // makes the calls of MessagePack-RPC clients
	GatewayLimits mprpc.Limits

	Codec *rpcwire.Codec
	Guard *guard.Guard
	Stats *stats.Stats
	Hooks *simhook.Hooks // nil outside the simulator
	Log   zerolog.Logger
}

// Server serves the calls of one node. It implements mesh.Handler, mesh.Inliner and mesh.Orderer.
type Server struct {
	Gateway *mprpc.Gateway // serves MessagePack-RPC clients

	cfg    Config
	ctx    context.Context
	router *routing.Router
	codec  *rpcwire.Codec
	guard  *guard.Guard
	stats  *stats.Stats

	log zerolog.Logger
	// These are rate-limited, each on its own, so that a flood of one kind cannot hide the others.
	repeats, audit, overload zerolog.Logger

	running    atomic.Pointer[inflight.Counter] // handlers; replaced by DrainHandlers
	handlers   handlers
	limiters   limiters
	unserved   unserved
	programs   programs
	workers    *workerpool.Pool[*localCall]
	waiters    sync.Pool      // of *waiter
	localOrder mesh.Sequencer // orders local calls
}

// New returns a server without handlers. The contexts of local calls are canceled when ctx is done.
func New(ctx context.Context, router *routing.Router, cfg Config) *Server {
	s := &Server{
		cfg: cfg, ctx: ctx, router: router, codec: cfg.Codec, guard: cfg.Guard, stats: cfg.Stats, log: cfg.Log,
		repeats: ratelog.Limit(cfg.Log, 100), audit: ratelog.Limit(cfg.Log, 1000), overload: ratelog.Limit(cfg.Log, 1),
	}
	s.running.Store(inflight.New())
	s.workers = workerpool.New((*localCall).run)
	s.programs.changing = make(chan struct{}, 1)
	s.Gateway = mprpc.New(mprpc.Config{
		Invoke: cfg.Invoke, Served: s.Spec, Untyped: s.untyped, MayOffer: s.mayOffer, Offer: s.offer,
		Dropped: func(method, reason string) { router.Endpoint.DropOneWay(method, reason) },
		Self:    cfg.Name, Logger: cfg.Log, Limits: cfg.GatewayLimits,
	})
	return s
}

// CloseHandlers stops counting handlers, and refuses further local calls. The channel is closed when
// the handlers that started after the latest DrainHandlers have returned.
func (s *Server) CloseHandlers() <-chan struct{} { return s.running.Load().Close() }

// Close stops the idle goroutines.
func (s *Server) Close() { s.workers.Close() }
