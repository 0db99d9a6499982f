package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/node/internal/mprpc"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
)

// Register serves a method. It implements rpc.Registrar; use rpc.Method.Handle instead. Handlers may
// be added at any time. It fails if the method has a handler, or there are too many services.
func (n *Node) Register(h *rpc.Handler) error { return n.server.Register(h) }

// HandleService serves every method of a service that has no handler of its own. It is for gateways
// to apps whose methods are not known in advance. It fails if the name is invalid, or the service
// has such a function already.
func (n *Node) HandleService(service string, fn ServiceFunc) error {
	return n.server.HandleService(service, fn)
}

// SetNodeServing announces whether the application can serve. Use it when the process is healthy but
// its database, for example, is not. While the application cannot serve, the node owns no keys and
// gets no calls to rpc.Any. It still routes its own calls, and calls to rpc.Peer still reach it.
// The change spreads by gossip, so calls may still arrive for a moment. SetNodeServing may be called
// before Start.
func (n *Node) SetNodeServing(can bool) error {
	return n.announcer.SetServing(can)
}

// SetServiceServing is SetNodeServing for one service. A service is what precedes the last dot of a
// method's name: "greeter" for "greeter.Hello", and "example.orders.v1.Orders" for
// "example.orders.v1.Orders.Get". If this node cannot serve it, the other members that serve it own
// its keys. If none of them can, they keep its keys, and their handlers return the errors. The
// keys of other services do not move. It fails if the name is invalid.
func (n *Node) SetServiceServing(service string, can bool) error {
	if !routing.ValidService(service) {
		return fmt.Errorf("node: bad service name %.128q; want what precedes the last dot of a method's name", service)
	}
	return n.announcer.SetServiceServing(service, can)
}

// SetAppStatus publishes the health of the node's app: in Healthy, the metrics, mesh.Ping and
// mesh.Activity, and by gossip in mesh.Members of every member. It does not affect routing; use
// SetServiceServing to move keys away from an unhealthy app. It may be called before Start.
func (n *Node) SetAppStatus(status admin.AppStatus) { n.announcer.SetApp(status) }

// Healthy reports whether a load balancer should use the node, and if not, why. /readyz returns it.
// It requires that the node is Ready, it can connect to most members, it agrees
// with them on where entities are kept, it can use the store if they can, and its app, if it has one, is healthy. A
// node that is Ready still routes and forwards calls.
func (n *Node) Healthy() (ready bool, why string) {
	ready, why = n.Ready()
	if problem := n.problem(); ready && problem != "" {
		return false, problem
	}
	if app := n.announcer.App(); ready && app != nil {
		return app.Healthy, app.Reason
	}
	return ready, why
}

// ServiceFunc serves the calls of a whole service. req and the reply are encoded: see rpc.Encode.
// req is valid until the function returns. The context has the rpc.Info of the call.
//
// As with any handler, the call counts as executed whatever error the function returns, unless it
// calls rpc.Info.SetRefused.
type ServiceFunc func(ctx context.Context, method string, req []byte) (reply []byte, err error)

// ServeMsgpackRPC serves MessagePack-RPC clients that connect to l, until the node stops. It is
// meant for a Unix socket that file permissions protect: its clients have the admin role.
// It closes l. It returns nil when the node has stopped, and an error if l is closed earlier.
func (n *Node) ServeMsgpackRPC(l net.Listener) error {
	defer l.Close()
	defer context.AfterFunc(n.ctx, func() { _ = l.Close() })()
	for {
		nc, err := l.Accept()
		switch {
		case err == nil:
			go n.server.Gateway.ServeConn(nc, mprpc.Client{Identity: rpc.Identity{Role: rpc.RoleAdmin}})
		case n.ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("node: socket %v: %w", l.Addr(), err)
		default: // such as too many open files
			time.Sleep(50 * time.Millisecond)
		}
	}
}

// problem returns why a node that routes calls should get none from a load balancer, or "".
func (n *Node) problem() string {
	storage, _ := n.announcer.StorageProblem()
	return cmp.Or(n.router.Isolation.Problem(), storage)
}
