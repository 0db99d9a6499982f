package server

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// handlers holds the methods that a node serves. Reading is lock-free: the maps are replaced, never
// changed.
type handlers struct {
	mu       sync.Mutex // serialises changes
	all      atomic.Pointer[map[string]*handler]
	services atomic.Pointer[map[string]func(method string) *handler] // make handlers for whole services; nil: there are none
}

// handler is a method's handler with its counters.
type handler struct {
	*rpc.Handler
	stats *stats.Method
	class *admission.Class // limits its calls; nil: they are not limited
	made  bool             // for a method of a whole service, at its first call

	intercepted bool // interceptors run it, and its calls wait for it; see execution.Runs
}

func (s *Server) newHandler(h *rpc.Handler) *handler {
	one := &handler{Handler: h, stats: s.stats.Methods.Of(h.Spec.Name()), class: s.classOf(h.Spec)}
	// The handler of a stream may wait for a message, which only the end of its call interrupts.
	if len(s.cfg.Interceptors) > 0 && !h.Spec.Streams() {
		one.Handler, one.intercepted = dispatch.BindToCall(h), true
	}
	return one
}

func (h *handlers) add(one *handler) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	next := make(map[string]*handler)
	if old := h.all.Load(); old != nil {
		maps.Copy(next, *old)
	}
	name := one.Spec.Name()
	if next[name] != nil && !next[name].made {
		return fmt.Errorf("node: method %q has a handler already", name)
	}
	next[name] = one
	h.all.Store(&next)
	return nil
}

// find returns the handler of a method, or nil.
func (h *handlers) find(name string) *handler {
	if all := h.all.Load(); all != nil && (*all)[name] != nil {
		return (*all)[name]
	}
	return h.ofService(name)
}

// findBytes is find without converting name to a string.
func (h *handlers) findBytes(name []byte) *handler {
	if all := h.all.Load(); all != nil {
		if one := (*all)[string(name)]; one != nil {
			return one
		}
	}
	if h.services.Load() == nil {
		return nil
	}
	return h.ofService(string(name))
}

// maxMade is how many handlers are kept for methods of whole services. It is bounded because
// anybody can call any name.
const maxMade = 1000

// ofService returns a handler for a method whose whole service is served, or nil. It keeps the
// handler for later calls.
func (h *handlers) ofService(method string) *handler {
	services := h.services.Load()
	if services == nil {
		return nil
	}
	create := (*services)[rpcspec.ServiceOf(method)]
	if create == nil {
		return nil
	}
	one := create(method)
	if one == nil { // no method can have this name
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	all := *h.all.Load()
	if all[method] != nil {
		return all[method]
	}
	if len(all) < maxMade {
		next := maps.Clone(all)
		next[method] = one
		h.all.Store(&next)
	}
	return one
}

// canAddService returns an error if a service can have no handler, or has one already.
func (h *handlers) canAddService(service string) error {
	if !routing.ValidService(service) || service == routing.MeshName {
		return fmt.Errorf("node: bad service name %.128q; want what precedes the last dot of a method's name", service)
	}
	if all := h.services.Load(); all != nil && (*all)[service] != nil {
		return fmt.Errorf("node: service %q has a handler already", service)
	}
	return nil
}

// addService serves a whole service.
func (h *handlers) addService(service string, create func(method string) *handler) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.canAddService(service); err != nil {
		return err
	}
	next := make(map[string]func(string) *handler)
	if old := h.services.Load(); old != nil {
		maps.Copy(next, *old)
	}
	next[service] = create
	h.services.Store(&next)
	return nil
}

// names returns the methods that were registered, and whole services with a star, sorted.
func (h *handlers) names() (names []string) {
	if services := h.services.Load(); services != nil {
		for service := range *services {
			names = append(names, service+".*")
		}
	}
	for name, one := range *h.all.Load() {
		if !one.made {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// ServiceFunc is node.ServiceFunc.
type ServiceFunc = func(ctx context.Context, method string, req []byte) ([]byte, error)

// Register serves a method, and announces its service.
func (s *Server) Register(h *rpc.Handler) error {
	if err := s.handlers.add(s.newHandler(h)); err != nil {
		return err
	}
	return s.router.AnnounceService(h.Spec.Internal.Service)
}

// Methods returns the served methods, sorted. "cart.*" stands for a whole service.
func (s *Server) Methods() []string { return s.handlers.names() }

// HandleService serves every method of a service that has no handler of its own.
func (s *Server) HandleService(service string, fn ServiceFunc) error {
	err := s.handlers.addService(service, func(method string) *handler {
		spec, err := rpc.Untyped(method)
		if err != nil {
			return nil
		}
		h := s.newHandler(&rpc.Handler{
			Spec: spec,
			Serve: func(ctx context.Context, req any) (any, error) {
				reply, err := fn(ctx, method, *req.(*[]byte))
				if about, ok := rpc.InfoFrom(ctx); ok && rpc.NotExecuted(err) {
					about.SetRefused()
				}
				return &reply, err
			},
		})
		h.made = true
		return h
	})
	if err != nil {
		return err
	}
	return s.router.AnnounceService(service)
}
