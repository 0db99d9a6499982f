package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/traffic/admission"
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
	stats *methodStats
	class *admission.Class // limits its calls; nil: they are not limited
	made  bool             // for a method of a whole service, at its first call

	intercepted bool // interceptors run it, and its calls wait for it; see execution.Runs
}

func (s *serving) newHandler(h *rpc.Handler) *handler {
	one := &handler{Handler: h, stats: s.methods.of(h.Spec.Name()), class: s.classOf(h.Spec)}
	// The handler of a stream may wait for a message, which only the end of its call interrupts.
	if len(s.cfg.Interceptors.Server) > 0 && !h.Spec.Streams() {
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
	if !isService(service) || service == meshName {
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

// ServiceFunc serves the calls of a whole service. req and the reply are encoded: see rpc.Untyped.
// req is valid until the function returns. The context has the rpc.Info of the call.
//
// An error that is marked as not executed (rpc.Error.MarkNotExecuted) means that the function could
// not hand the call on. The caller then sends it again, whatever its method, until another node
// serves it or its time is up.
type ServiceFunc func(ctx context.Context, method string, req []byte) (reply []byte, err error)

// HandleService serves every method of a service that has no handler of its own. It is for gateways
// to programs whose methods are not known in advance. The service "cart" has the method "cart.Add".
// The error means that the service has such a function already, or that no method can have it.
func (n *Node) HandleService(service string, fn ServiceFunc) error {
	err := n.serving.handlers.addService(service, func(method string) *handler {
		spec, err := rpc.Untyped(method)
		if err != nil {
			return nil
		}
		h := n.serving.newHandler(&rpc.Handler{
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
	return n.routing.announceService(service)
}

// Admission configures adaptive admission: for each service, the node finds how many calls it can
// serve at a time. It refuses calls beyond that limit at once, with ResourceExhausted and a time
// after which to try again. Refused calls are never executed. Sheddable calls are refused first,
// critical ones last. Inline methods, streams, rpc.Unlimited methods and the mesh's own methods are
// not limited.
type Admission struct {
	Adaptive bool
	// Min and Max bound the limit, which starts at Initial. Zeros mean 4, 64 and 8192.
	Min, Initial, Max int
}

// limiters holds one limiter per service, because the methods of a service share resources.
type limiters struct {
	mu  sync.Mutex
	all map[string]*admission.Limiter
}

// classOf returns the admission class that limits the calls of a method, or nil if nothing does.
func (s *serving) classOf(spec *rpc.Spec) *admission.Class {
	service := rpcspec.ServiceOf(spec.Name())
	if !s.cfg.Limits.Admission.Adaptive || spec.Internal.Inline || spec.Streams() || spec.Internal.Unlimited || service == "mesh" {
		return nil
	}
	s.limiters.mu.Lock()
	defer s.limiters.mu.Unlock()
	l := s.limiters.all[service]
	if l == nil {
		a := s.cfg.Limits.Admission
		l = admission.New(admission.Config{Min: a.Min, Initial: a.Initial, Max: a.Max})
		if s.limiters.all == nil {
			s.limiters.all = make(map[string]*admission.Limiter)
		}
		s.limiters.all[service] = l
	}
	return l.Class()
}

// each yields every service with its limiter.
func (l *limiters) each(yield func(service string, limiter *admission.Limiter)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for service, limiter := range l.all {
		yield(service, limiter)
	}
}

// ticket stands for an admitted call. The zero value is a call that is not limited.
type ticket struct {
	class *admission.Class
	began time.Duration
}

// take admits a call, or returns the error to refuse it with.
func (s *serving) take(h *handler, p rpc.Priority) (ticket, *rpc.Error) {
	if h.class == nil {
		return ticket{}, nil
	}
	ok, after := h.class.Acquire(admission.Priority(p))
	if !ok {
		s.stats.add(Shed)
		s.overload.Warn().Str("service", rpcspec.ServiceOf(h.Spec.Name())).Int64("retry_ms", after.Milliseconds()).Msg("more calls than this node can serve at a time: it refuses some")
		e := rpc.Errorf(rpc.ResourceExhausted, "node %s has as many calls of %s as it can serve", s.cfg.Name, rpcspec.ServiceOf(h.Spec.Name()))
		e.RetryAfter = after
		return ticket{}, e
	}
	return ticket{h.class, s.since()}, nil
}

// giveBack ends an admitted call and reports its outcome to the limiter.
func (s *serving) giveBack(ctx context.Context, t ticket, e *rpc.Error) {
	if t.class == nil {
		return
	}
	now := s.since()
	t.class.Release(now, now-t.began, outcomeOf(ctx, e))
}

// outcomeOf classifies the end of a call for the limiter, which learns from how long calls take.
func outcomeOf(ctx context.Context, e *rpc.Error) admission.Outcome {
	due, bounded := ctx.Deadline()
	switch {
	case ctx.Err() != nil || bounded && !time.Now().Before(due):
		return admission.Late
	case e == nil:
		return admission.Done
	}
	switch e.Code {
	case rpc.DeadlineExceeded:
		return admission.Late
	case rpc.InvalidArgument, rpc.PermissionDenied, rpc.Unauthenticated, rpc.NotOwner, rpc.ResourceExhausted, rpc.Unimplemented:
		return admission.Ignored // refused before the work was done
	}
	return admission.Done
}

// shed answers a call that admission has refused.
func (s *serving) shed(in *mesh.Incoming, e *rpc.Error) {
	refusal := s.refusal(s.routing.view.Load(), "%s", e.Message)
	refusal.Pushback = dispatch.Pushback(e)
	_ = in.Reply(uint64(e.Code), refusal, nil)
}
