package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/codec/mprpc"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// programs are the programs that serve services of this node over MessagePack-RPC.
//
// Invariant: all has each service that was ever offered, with its *program, or with a nil one if it
// has gone. The service is registered, and announced while it has a program.
type programs struct {
	// changing has room for one value and serialises changes. It is not a mutex, because announcing
	// a service waits for a timer, and virtual time stands still while a goroutine waits for a
	// mutex.
	changing chan struct{}
	all      sync.Map // by service
}

// program is one offer of a MessagePack-RPC client.
type program struct{ do ServiceFunc }

// find returns the program of a service, or nil.
func (p *programs) find(service string) *program {
	one, _ := p.all.Load(service)
	found, _ := one.(*program)
	return found
}

// mayOffer checks the role and runs the server interceptors for mesh.Serve, as for any built-in
// method. Its request is a *[]string of the services.
func (s *serving) mayOffer(ctx context.Context, about rpc.Info, services []string) (err error) {
	if denied := s.authorize(about.Method, rpc.RoleCall, about.Caller); denied != nil {
		return denied
	}
	ctx, info := rpc.WithInfo(ctx, about)
	var passed atomic.Bool
	last := &rpc.Handler{Serve: func(context.Context, any) (any, error) {
		passed.Store(true)
		return &struct{}{}, nil
	}}
	s.protect(info, func() (any, error) {
		return dispatch.ChainServer(ctx, s.cfg.Interceptors.Server, info, last, new(slices.Clone(services)))
	}, func(_ any, e *rpc.Error) {
		if e != nil {
			err = e
		} else if !passed.Load() {
			err = rpc.Errorf(rpc.PermissionDenied, "an interceptor of node %s has not let %s pass", s.cfg.Name, about.Method)
		}
	})
	return err
}

// offer makes this node serve services by a program. The function that it returns ends that.
func (n *Node) offer(services []string, do mprpc.ServeFunc) (withdraw func(), err error) {
	p, one := &n.serving.programs, &program{do: do}
	p.changing <- struct{}{}
	defer func() { <-p.changing }()
	for _, service := range services { // before any is announced
		if err := n.canOfferLocked(service); err != nil {
			return nil, err
		}
	}
	for i, service := range services {
		if err := n.offerLocked(service, one); err != nil {
			n.withdrawLocked(services[:i], one)
			return nil, err
		}
	}
	n.log.Info().Strs("services", services).Msg("a program serves these services")
	return func() {
		p.changing <- struct{}{}
		defer func() { <-p.changing }()
		n.withdrawLocked(services, one)
		n.log.Info().Strs("services", services).Msg("the program that served these services has disconnected")
	}, nil
}

// canOfferLocked returns an error if a program may not serve a service at this node.
func (n *Node) canOfferLocked(service string) error {
	known, offered := n.serving.programs.all.Load(service)
	if known, _ := known.(*program); known != nil {
		return rpc.Errorf(rpc.AlreadyExists, "another program serves %q at node %s", service, n.cfg.Name)
	}
	if offered {
		return nil
	}
	if err := n.serving.handlers.canAddService(service); err != nil {
		return rpc.Errorf(rpc.FailedPrecondition, "%v", err)
	}
	// When a program disconnects, the whole service is taken down.
	for method := range *n.serving.handlers.all.Load() {
		if rpcspec.ServiceOf(method) == service {
			return rpc.Errorf(rpc.FailedPrecondition, "node %s serves %q itself", n.cfg.Name, service)
		}
	}
	return nil
}

func (n *Node) offerLocked(service string, one *program) error {
	p := &n.serving.programs
	if _, offered := p.all.Swap(service, one); offered {
		return n.SetServiceServing(service, true)
	}
	err := n.HandleService(service, func(ctx context.Context, method string, req []byte) ([]byte, error) {
		if now := p.find(service); now != nil {
			return now.do(ctx, method, req)
		}
		return nil, dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "the program that served %s has disconnected", method), true)
	})
	if err != nil {
		p.all.Delete(service)
		return rpc.Errorf(rpc.FailedPrecondition, "%v", err)
	}
	return nil
}

func (n *Node) withdrawLocked(services []string, one *program) {
	for _, service := range services {
		if n.serving.programs.find(service) != one {
			continue
		}
		n.serving.programs.all.Store(service, (*program)(nil))
		if err := n.SetServiceServing(service, false); err != nil {
			n.log.Warn().Err(err).Str("service", service).Msg("could not announce that its program has disconnected")
		}
	}
}

// sameHost reports whether a connection between two addresses stays on this host.
func sameHost(local, remote net.Addr) bool {
	near, _ := local.(*net.TCPAddr)
	far, _ := remote.(*net.TCPAddr)
	return near != nil && far != nil && (far.IP.IsLoopback() || far.IP.Equal(near.IP))
}

// ServeMsgpackRPC serves MessagePack-RPC clients that connect to l, until the node ends. It is for
// a Unix socket, whose file says who may connect. Its clients are admin and may serve methods. It
// closes l, and returns nil when the node has ended, and otherwise the error of l.
func (n *Node) ServeMsgpackRPC(l net.Listener) error {
	defer l.Close()
	defer context.AfterFunc(n.ctx, func() { _ = l.Close() })()
	for {
		nc, err := l.Accept()
		switch {
		case err == nil:
			go n.serving.msgpackRPC.ServeConn(nc, mprpc.Client{Identity: rpc.Identity{Role: rpc.RoleAdmin}, MayServe: true})
		case n.ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("node: socket %v: %w", l.Addr(), err)
		default: // such as too many open files
			time.Sleep(acceptPause)
		}
	}
}

// acceptPause is how long a listener rests after an error that may pass.
const acceptPause = 50 * time.Millisecond
