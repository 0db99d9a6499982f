package node

import (
	"context"
	"net/netip"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/repeats"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Protocol is the version of everything that members must agree on above the framing: gossip
// metadata, key hashing, ownership tables and the methods that members call on each other. Nodes
// with different versions refuse to join each other. Clients are not affected.
const Protocol = 3

// Node is one member of the mesh. Make it with New, register handlers, and start it with Start or
// Run. All methods are safe for concurrent use.
type Node struct {
	// Routing knows the members and who owns what, calling makes the calls of this process, and
	// serving answers those that arrive. Calling and serving use routing, and calling uses serving
	// for calls that stay on this node. Routing uses neither.
	*base
	routing *routing
	calling *calling
	serving *serving
}

// New checks cfg and returns a node that accepts handlers but does nothing yet. The error is
// ErrConfig, or one of membership's or transport's, with details.
func New(cfg Config) (*Node, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	n := &Node{base: newBase(cfg)}
	if n.routing, err = newRouting(n.base, dispatch.IsolatedCaller{Caller: n}); err != nil {
		return nil, err
	}
	n.serving = &serving{base: n.base, routing: n.routing, overload: repeats.Bound(n.log, 1)}
	n.serving.programs.changing = make(chan struct{}, 1)
	n.calling = newCalling(n.base, n.routing, n.serving)
	n.endpoint, err = mesh.NewEndpoint(mesh.Config{
		Network: cfg.Network, Name: cfg.Name, Cluster: cfg.Cluster, Boot: n.boot,
		KeyID: membership.KeyID(cfg.Gossip.Key), Handler: n.serving, Logger: n.log, TLS: (*mesh.TLS)(cfg.TLS),
		Limits: mesh.Limits(cfg.Limits.Transport), RandSeed: cfg.Sim.Seed,
		Liveness: mesh.Liveness{After: max(cfg.Limits.ProbeTimeout, 0), Yield: n.calling.mayYield},
		Member:   n.routing.isMember, Vouched: n.routing.vouches,
	})
	if err != nil {
		return nil, bad("%w", err)
	}
	n.bodies.limit = n.endpoint.Limits().MaxBody
	n.serving.msgpackRPC = n.newMsgpackRPC()
	n.registerBuiltins()
	return n, nil
}

// Invoke carries one call to its destination. It implements rpc.Caller. Use the methods of
// rpc.Method instead, except in gateways.
func (n *Node) Invoke(ctx context.Context, call *rpc.Call) error {
	if n == nil {
		return dispatch.MarkNotExecuted(rpc.Errorf(rpc.FailedPrecondition, "%s: a nil *Node makes no calls", call.Spec.Name()), true)
	}
	if around := &n.cfg.Interceptors; len(around.Client) == 0 || around.Skip != nil && n.calling.skips(ctx, call) {
		return n.calling.dispatch(ctx, call)
	}
	return n.calling.intercepted(ctx, call)
}

// Register serves a method. It implements rpc.Registrar. Handlers may be added at any time. The
// error means that the name is taken, or that there are too many services.
func (n *Node) Register(h *rpc.Handler) error {
	if err := n.serving.handlers.add(n.serving.newHandler(h)); err != nil {
		return err
	}
	return n.routing.announceService(h.Spec.Internal.Service)
}

// Name returns the node's name.
func (n *Node) Name() string { return n.cfg.Name }

// Logger returns the node's logger, whose lines have the node's name.
func (n *Node) Logger() zerolog.Logger { return n.log }

// Simulation returns Config.Sim. It is for packages of this module.
func (n *Node) Simulation() Simulation { return n.cfg.Sim }

// MaxBody returns how many bytes a request or a reply may have at this node. That is
// Limits.Transport.MaxBody, or its default.
func (n *Node) MaxBody() int { return n.bodies.limit }

// Addr returns the address where others reach the node. It is zero before Start.
func (n *Node) Addr() netip.AddrPort {
	if c := n.routing.chosen.Load(); c != nil {
		return c.addr
	}
	return netip.AddrPort{}
}

// Table returns the ownership table of the mesh itself: its members are all that serve anything. It
// is immutable. TableOf returns the table of one service.
func (n *Node) Table() *router.Table { return n.routing.view.Load().table }

// Members returns the live members that the node currently knows, itself included. The snapshot is
// immutable.
func (n *Node) Members() *membership.Snapshot { return n.routing.view.Load().members }

// Changed returns a channel that is closed at the next change of Members, Table or Ready. To follow
// them, take the channel before you look at them.
func (n *Node) Changed() <-chan struct{} { return n.routing.view.Load().changed }

// Ready reports whether the node routes and serves keyed calls, and if not, why. A node that is
// leaving or has stopped is not ready, even if it still serves calls.
func (n *Node) Ready() (ready bool, why string) { return n.routing.readyBy(n.routing.view.Load()) }
