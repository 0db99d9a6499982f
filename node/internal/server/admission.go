package server

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// CollectAdmission adds what the limiters of adaptive admission have found.
func (s *Server) CollectAdmission(to *metrics.Sink) {
	to.Family("meshnode_admission_limit", "Calls of a service that this node serves at most at a time, as adaptive admission has found it. A fall means that the service got slower.", "service")
	s.limiters.each(func(service string, l *admission.Limiter) { to.Gauge(float64(l.Limit()), service) })
	to.Family("meshnode_admission_inflight", "Calls of a service that this node is serving now. At meshnode_admission_limit it is as busy as it can be.", "service")
	s.limiters.each(func(service string, l *admission.Limiter) { to.Gauge(float64(l.InFlight()), service) })
	to.Family("meshnode_admission_refused_total", "Calls of a service refused because meshnode_admission_limit was reached, by priority. A rise means overload.", "service", "priority")
	s.limiters.each(func(service string, l *admission.Limiter) {
		for _, p := range []rpc.Priority{rpc.PriorityDefault, rpc.Critical, rpc.Sheddable} {
			to.Counter(l.Refused(admission.Priority(p)), service, p.String())
		}
	})
}

// limiters holds one limiter per service, because the methods of a service share resources.
type limiters struct {
	mu  sync.Mutex
	all map[string]*admission.Limiter
}

// classOf returns the admission class that limits the calls of a method, or nil if nothing does.
func (s *Server) classOf(spec *rpc.Spec) *admission.Class {
	service := rpcspec.ServiceOf(spec.Name())
	if s.cfg.Admission == nil || spec.Internal.Inline || spec.Streams() || spec.Internal.Unlimited || service == "mesh" {
		return nil
	}
	s.limiters.mu.Lock()
	defer s.limiters.mu.Unlock()
	l := s.limiters.all[service]
	if l == nil {
		l = admission.New(*s.cfg.Admission)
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
func (s *Server) take(h *handler, p rpc.Priority) (ticket, *rpc.Error) {
	if h.class == nil {
		return ticket{}, nil
	}
	ok, after := h.class.Acquire(admission.Priority(p))
	if !ok {
		s.stats.Add(stats.Shed)
		s.overload.Warn().Str("service", rpcspec.ServiceOf(h.Spec.Name())).Int64("retry_ms", after.Milliseconds()).Msg("more calls than this node can serve at a time: it refuses some")
		e := rpc.Errorf(rpc.ResourceExhausted, "node %s has as many calls of %s as it can serve", s.cfg.Name, rpcspec.ServiceOf(h.Spec.Name()))
		e.RetryAfter = after
		return ticket{}, e
	}
	return ticket{h.class, s.router.Now()}, nil
}

// giveBack ends an admitted call and reports its outcome to the limiter.
func (s *Server) giveBack(ctx context.Context, t ticket, e *rpc.Error) {
	if t.class == nil {
		return
	}
	now := s.router.Now()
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
func (s *Server) shed(in *mesh.Incoming, e *rpc.Error) {
	refusal := s.refusal(s.router.View(), "%s", e.Message)
	refusal.Pushback = dispatch.Pushback(e)
	_ = in.Reply(uint64(e.Code), refusal, nil)
}
