package server

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/codec/mprpc"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// AppServices returns the services that connected MessagePack-RPC clients serve now, sorted.
func (s *Server) AppServices() (services []string) {
	for service, p := range s.programs.all.Range {
		if p.(*program) != nil {
			services = append(services, service.(string))
		}
	}
	slices.Sort(services)
	return services
}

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
func (s *Server) mayOffer(ctx context.Context, about rpc.Info, services []string) (err error) {
	if denied := s.authorize(about.Method, rpc.RoleCall, about.Caller); denied != nil {
		return denied
	}
	ctx, info := rpc.WithInfo(ctx, about)
	var passed atomic.Bool
	last := &rpc.Handler{Serve: func(context.Context, any) (any, error) {
		passed.Store(true)
		return &struct{}{}, nil
	}}
	s.guard.Protect(info, func() (any, error) {
		return dispatch.ChainServer(ctx, s.cfg.Interceptors, info, last, new(slices.Clone(services)))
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
func (s *Server) offer(services []string, do mprpc.ServeFunc) (withdraw func(), err error) {
	p, one := &s.programs, &program{do: do}
	p.changing <- struct{}{}
	defer func() { <-p.changing }()
	for _, service := range services { // before any is announced
		if err := s.canOfferLocked(service); err != nil {
			return nil, err
		}
	}
	for i, service := range services {
		if err := s.offerLocked(service, one); err != nil {
			s.withdrawLocked(services[:i], one)
			return nil, err
		}
	}
	s.log.Info().Strs("services", services).Msg("a program serves these services")
	return func() {
		p.changing <- struct{}{}
		defer func() { <-p.changing }()
		s.withdrawLocked(services, one)
		s.log.Info().Strs("services", services).Msg("the program that served these services has disconnected")
	}, nil
}

// canOfferLocked returns an error if a program may not serve a service at this node.
func (s *Server) canOfferLocked(service string) error {
	known, offered := s.programs.all.Load(service)
	if known, _ := known.(*program); known != nil {
		return rpc.Errorf(rpc.AlreadyExists, "another program serves %q at node %s", service, s.cfg.Name)
	}
	if offered {
		return nil
	}
	if err := s.handlers.canAddService(service); err != nil {
		return rpc.Errorf(rpc.FailedPrecondition, "%v", err)
	}
	// When a program disconnects, the whole service is taken down.
	for method := range *s.handlers.all.Load() {
		if rpcspec.ServiceOf(method) == service {
			return rpc.Errorf(rpc.FailedPrecondition, "node %s serves %q itself", s.cfg.Name, service)
		}
	}
	return nil
}

func (s *Server) offerLocked(service string, one *program) error {
	p := &s.programs
	if _, offered := p.all.Swap(service, one); offered {
		return s.router.SetServiceServing(service, true)
	}
	err := s.HandleService(service, func(ctx context.Context, method string, req []byte) ([]byte, error) {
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

func (s *Server) withdrawLocked(services []string, one *program) {
	for _, service := range services {
		if s.programs.find(service) != one {
			continue
		}
		s.programs.all.Store(service, (*program)(nil))
		if err := s.router.SetServiceServing(service, false); err != nil {
			s.log.Warn().Err(err).Str("service", service).Msg("could not announce that its program has disconnected")
		}
	}
}

// sameHost reports whether a connection between two addresses stays on this host.
func sameHost(local, remote net.Addr) bool {
	near, _ := local.(*net.TCPAddr)
	far, _ := remote.(*net.TCPAddr)
	return near != nil && far != nil && (far.IP.IsLoopback() || far.IP.Equal(near.IP))
}
