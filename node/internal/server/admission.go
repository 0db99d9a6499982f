package server

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/internal/traffic/hotkeys"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

func (s *Server) CollectAdmission(sink *metrics.Sink) {
	s.collectLoads(sink)
	sink.Family("meshnode_admission_limit", "Concurrency limit that adaptive admission has set for a service. A drop means that its latency rose.", "service")
	s.limiters.each(func(service string, l *admission.Limiter) { sink.Gauge(float64(l.Limit()), service) })
	sink.Family("meshnode_admission_inflight", "In-flight calls of a service. The service is saturated when this reaches meshnode_admission_limit.", "service")
	s.limiters.each(func(service string, l *admission.Limiter) { sink.Gauge(float64(l.InFlight()), service) })
	sink.Family("meshnode_admission_refused_total", "Calls rejected because a service reached meshnode_admission_limit, by priority. An increase means overload.", "service", "priority")
	s.limiters.each(func(service string, l *admission.Limiter) {
		for _, p := range []rpc.Priority{dispatch.NormalPriority, rpc.Critical, rpc.Sheddable} {
			sink.Counter(l.Refused(admission.Priority(p)), service, p.String())
		}
	})
}

// limiters holds one limiter per service, because the methods of a service share resources.
type limiters struct {
	mu  sync.Mutex
	all map[string]*admission.Limiter
}

// admissionClass returns a new admission class for a method, or nil if the method is exempt from
// admission control.
func (s *Server) admissionClass(spec *rpc.Spec) *admission.Class {
	service := wire.ServiceOf(spec.Name())
	if s.cfg.Admission == nil || spec.Inline() || spec.IsStream() || spec.Unlimited() || service == "mesh" {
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

// each calls yield for every service and its limiter, with the lock held.
func (l *limiters) each(yield func(service string, limiter *admission.Limiter)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for service, limiter := range l.all {
		yield(service, limiter)
	}
}

// ticket is the admission slot that a call holds. The zero value means that the call is exempt from
// admission control.
type ticket struct {
	class *admission.Class
	start time.Duration
}

// acquireTicket admits a call, or returns a ResourceExhausted error if the service is at its
// concurrency limit.
func (s *Server) acquireTicket(h *handler, p rpc.Priority) (ticket, *rpc.Error) {
	if h.class == nil {
		return ticket{}, nil
	}
	ok, retryAfter := h.class.Acquire(admission.Priority(p))
	if !ok {
		s.stats.Add(stats.Shed)
		s.overloadLog.Warn().Str("service", wire.ServiceOf(h.Spec.Name())).Int64("retry_ms", retryAfter.Milliseconds()).Msg("concurrency limit reached; rejecting calls")
		e := rpc.Errorf(rpc.ResourceExhausted, "the node is overloaded: service %s is at its concurrency limit", wire.ServiceOf(h.Spec.Name()))
		e.RetryAfter = retryAfter
		return ticket{}, e
	}
	return ticket{h.class, s.router.Now()}, nil
}

// countShed counts a keyed call that admission control has rejected as load on its partition.
func (s *Server) countShed(h *handler, at Key, key string) {
	if at.Keyed && h.hotKeys.Sampled(s.shed.Add(1)) {
		h.hotKeys.Add(s.router.Now(), key, hotkeys.Call{Partition: at.Partition, Load: rebalance.Shed})
	}
}

// releaseTicket frees a call's admission slot and reports its latency and outcome to the limiter.
func (s *Server) releaseTicket(ctx context.Context, t ticket, e *rpc.Error) {
	if t.class == nil {
		return
	}
	now := s.router.Now()
	t.class.Release(now, now-t.start, outcomeOf(ctx, e))
}

// outcomeOf classifies a completed call for the limiter, which adapts its limit to call latency.
func outcomeOf(ctx context.Context, e *rpc.Error) admission.Outcome {
	deadline, hasDeadline := ctx.Deadline()
	switch {
	case ctx.Err() != nil || hasDeadline && !time.Now().Before(deadline):
		return admission.Late
	case e == nil:
		return admission.Done
	}
	switch e.Code {
	case rpc.DeadlineExceeded:
		return admission.Late
	case rpc.InvalidArgument, rpc.PermissionDenied, rpc.Unauthenticated, rpc.NotOwner, rpc.ResourceExhausted, rpc.Unimplemented:
		return admission.Ignored // rejected early, so its latency says nothing about the load
	}
	return admission.Done
}

func (s *Server) replyOverloaded(in *mux.Incoming, e *rpc.Error) {
	refusal := s.refusal(s.router.View(), "%s", e.Message)
	refusal.Pushback = dispatch.Pushback(e)
	_ = in.Reply(uint64(e.Code), refusal, nil)
}
