package server

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node/internal/join"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// Inline implements mux.Inliner. It reports whether the method is rpc.Inline and the call is not a
// failover or spillover. It caches the handler lookup for ServeCall.
func (s *Server) Inline(in *mux.Incoming) bool {
	h := s.handlerOf(in)
	// A fallback owner must probe the owner before it serves the call, which blocks.
	return h != nil && h.Spec.Inline() && in.Meta.Takeover == wire.ServedByOwner
}

// handlerOf returns the handler of a call's method, or nil. It first tries the handler cached in
// in.Found, because consecutive calls usually have the same method.
func (s *Server) handlerOf(in *mux.Incoming) *handler {
	if h, ok := in.Found.(*handler); ok && h.Spec.Name() == string(in.Method) {
		return h
	}
	h := s.handlers.findBytes(in.Method)
	if h != nil && !h.wildcard { // a later Register may replace a wildcard handler
		in.Found = h
	}
	return h
}

// ServeCall serves a call from a peer. It implements mux.Handler.
func (s *Server) ServeCall(in *mux.Incoming) {
	h := s.handlerOf(in)
	if h == nil {
		s.refuseUnserved(in)
		return
	}
	if h.Spec.IsStream() != (in.Stream() != nil) {
		refusal := s.refusal(s.router.View(), "%s is %s", h.Spec.Name(), describeKind(h.Spec))
		_ = in.Reply(uint64(rpc.Unimplemented), refusal, nil)
		return
	}
	var call inboundCall // filled in place: copying a freshly written struct stalls the CPU
	call.server = s
	call.in = in
	call.h = h
	if !s.admit(in, h, &call.key) {
		return
	}
	if (h.StoreClock != nil || len(in.Meta.User) > 0) && !s.acceptsMetadata(in, h) {
		call.key.Release()
		return
	}
	if h.Spec.IsStream() {
		s.serveStream(in, h, call.key)
		return
	}
	if !in.Inline() { // inline calls are too short for a drain to wait for
		if counter := s.enter(); counter != nil { // nil during shutdown; the endpoint still counts the call
			defer counter.Leave()
		}
	}
	call.ctx = s.contextFor(in, h, &call.key)
	if h.Mailbox {
		trackQueued(call.ctx, in.Place())
	}
	s.guard.Protect(&call.ctx.Info, call.execute, call.finish)
}

func describeKind(spec *rpc.Spec) string {
	if spec.IsStream() {
		return "a streaming method; open a stream instead of calling it"
	}
	return "a unary method; call it instead of opening a stream"
}

// decodeRequest decodes a call's request. The result shares no memory with a buffer that the transport reuses.
func (s *Server) decodeRequest(spec *rpc.Spec, in *mux.Incoming) (any, error) {
	req, err := spec.RequestFrom(in.Meta.FromJSON).Decode(in.Body)
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	return req, nil
}

// encodeFailure logs why a reply could not be encoded, and returns the error for the caller.
func (s *Server) encodeFailure(h *handler, err error) *rpc.Error {
	s.errorLog.Error().Err(err).Str("method", h.Spec.Name()).Msg("reply cannot be encoded")
	if errors.Is(err, rpc.ResourceExhausted) {
		return rpc.Errorf(rpc.ResourceExhausted, "the reply exceeds the limit of %d bytes", s.codec.Limit).After(rpc.NeverRetry)
	}
	return rpc.Errorf(rpc.Internal, "the reply cannot be encoded")
}

// replyBody sends an encoded reply. As a fast path, it omits the metadata if the call is inline, or is
// keyed and served by its owner, unless the handler has consumed a message.
func (s *Server) replyBody(in *mux.Incoming, key *Key, body []byte, consumed bool) {
	if !consumed && (key.Keyed && key.Takeover == wire.ServedByOwner || in.Inline()) {
		_ = in.Reply(mux.CodeOK, nil, body)
		return
	}
	meta := in.ReplyMeta()
	meta.Takeover = key.Takeover
	meta.Load = uint32(s.router.Endpoint.Serving())
	meta.Consumed = consumed
	_ = in.Reply(mux.CodeOK, meta, body)
}

// admit reports whether this node should serve a call. It checks the caller's identity and role and
// the ownership of the key, and fills in key. If it returns false, the call has already been
// rejected or passed on.
func (s *Server) admit(in *mux.Incoming, h *handler, key *Key) bool {
	if in.Meta.Partition == wire.NoPartition && !h.servesReplicas() {
		in.Meta.Key = nil
	}
	// Reach is called before joining, so its sender is not a member yet.
	if (in.Meta.Caller != 0 || len(s.cfg.Interceptors) > 0) && h.Spec != join.Reach.Spec() {
		s.awaitMember(in)
	}
	if in.Meta.Caller != 0 && !s.trustsForwarder(in) || len(in.Meta.User) > 0 && !s.authorizeMessage(in) || !s.authorizeRemote(in, h.Spec) {
		return false
	}
	if in.Meta.Partition == wire.NoPartition {
		return s.admitKeyless(in, h)
	}
	if refusal := s.validateKey(in.Meta); refusal != nil {
		_ = in.Reply(uint64(rpc.InvalidArgument), refusal, nil)
		return false
	}
	if s.router.Paused(in.Arrived) {
		s.refusePaused(in)
		return false
	}
	if in.Meta.Takeover == wire.ServedByOwner {
		return s.admitOwned(in, h, key)
	}
	takeoverKey, alive, refusal := s.admitTakeover(in.Context(), h.Spec, in.Meta)
	switch {
	case alive != nil:
		s.redirectToReachable(in, alive)
	case refusal != nil:
		_ = in.Reply(uint64(rpc.NotOwner), refusal, nil)
	case takeoverKey.Takeover == wire.ServedByOwner: // the caller did not know that this node is the owner
		return s.admitOwned(in, h, key)
	default:
		*key = takeoverKey
		return true
	}
	return false
}

// admitOwned admits a keyed call if this node owns its partition, and otherwise rejects it. If the
// partition is not open, the call blocks until it opens; an inline call is rejected instead.
func (s *Server) admitOwned(in *mux.Incoming, h *handler, key *Key) bool {
	key.Keyed = true
	key.Partition = uint32(in.Meta.Partition)
	var waitStart time.Duration // relative to the node's start; 0 if the call has not waited
	for {
		v := s.router.View()
		if refusal := s.checkOwner(v, h.Spec.ServiceID(), in.Meta); refusal != nil {
			_ = in.Reply(uint64(rpc.NotOwner), refusal, nil)
			return false
		}
		opened := s.EnterPartition(h.Spec.ServiceID(), key)
		if opened == nil {
			if waitStart != 0 {
				key.Waited = s.router.Now() - waitStart
			}
			return true
		}
		if waitStart == 0 {
			waitStart = s.router.Now()
			if !in.Inline() {
				s.stats.Add(stats.HeldCalls)
			}
		}
		if h.batch != nil && s.rejectGroupIfClosed(in, h, v, opened) {
			return false
		}
		if !s.awaitPartitionRemote(in, v, opened) {
			return false
		}
		if s.router.Paused(time.Now()) {
			s.refusePaused(in)
			return false
		}
	}
}

// refusePaused rejects a keyed call because the process has just resumed from a pause, so its
// routing table may be stale.
func (s *Server) refusePaused(in *mux.Incoming) {
	s.stats.Add(stats.NotOwnerSent)
	_ = in.Reply(uint64(rpc.NotOwner), s.refusal(s.router.View(), "node %s is not ready: %s", s.cfg.Name, routing.WhyPaused), nil)
}

// checkOwner returns nil if this node owns the call's partition in v, or else a refusal. The
// refusal names the owner if the node is ready.
func (s *Server) checkOwner(v *routing.View, service uint64, m *wire.Meta) *wire.Meta {
	if refusal := s.refuseKeyed(v, m); refusal != nil {
		return refusal
	}
	partition := uint32(m.Partition)
	if owner := v.Of(service).Table.Owner(partition); owner != s.cfg.Name {
		return s.notOwner(v, partition, owner)
	}
	return nil
}

// refuseKeyed returns a refusal if the node is not ready or the partition is out of range, or else
// nil.
func (s *Server) refuseKeyed(v *routing.View, m *wire.Meta) *wire.Meta {
	partitions := v.Table.Params().Partitions
	switch {
	case !v.Ready:
		s.stats.Add(stats.NotOwnerSent)
		return s.refusal(v, "node %s is not ready: %s", s.cfg.Name, s.router.WhyNotReady(v))
	case uint64(m.Partition) >= uint64(partitions):
		s.stats.Add(stats.NotOwnerSent)
		return s.refusal(v, "partition %d of %d: the table parameters differ", m.Partition, partitions)
	}
	return nil
}

// notOwner returns a refusal that redirects the caller to owner. An empty owner means that the
// routing table is empty.
func (s *Server) notOwner(v *routing.View, partition uint32, owner string) *wire.Meta {
	s.stats.Add(stats.NotOwnerSent)
	refusal := s.refusal(v, "node %s does not own partition %d; its routing table says %s does", s.cfg.Name, partition, owner)
	refusal.Owner = []byte(owner)
	return refusal
}

// maxUnserved limits how many unserved methods a node logs, because callers choose the names.
const maxUnserved = 64

// unserved deduplicates the warnings about keyed calls that reached their owner but found no
// handler. The zero value is ready to use.
//
// Invariant: logged holds every method that was logged, and has at most maxUnserved entries.
type unserved struct {
	mu     sync.Mutex
	logged map[string]bool
}

// shouldLog returns true at most once per method, and for at most maxUnserved methods.
func (u *unserved) shouldLog(method string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.logged[method] || len(u.logged) >= maxUnserved {
		return false
	}
	if u.logged == nil {
		u.logged = make(map[string]bool)
	}
	u.logged[method] = true
	return true
}

// refuseUnserved rejects a call that has no handler with Unimplemented. If the call is keyed and
// this node is not the owner, it replies NotOwner instead, because the owner may have a handler.
func (s *Server) refuseUnserved(in *mux.Incoming) {
	v := s.router.View()
	method := string(in.Method)
	key := Key{Keyed: in.Meta.Partition != wire.NoPartition, Partition: uint32(in.Meta.Partition)}
	if key.Keyed {
		if refusal := s.checkOwner(v, wire.ServiceID(wire.ServiceOf(method)), in.Meta); refusal != nil {
			_ = in.Reply(uint64(rpc.NotOwner), refusal, nil)
			return
		}
	}
	if v.IsOrphaned(wire.ServiceID(wire.ServiceOf(method))) { // The caller may be too new to know the service.
		_ = in.Reply(uint64(rpc.Unavailable), s.refusal(v, "%s", routing.WhyOrphaned), nil)
		return
	}
	_ = in.Reply(uint64(rpc.Unimplemented), s.refusal(v, "%s", s.unservedMessage(method, key)), nil)
}

// unservedMessage returns the error message for a method without a handler. It counts keyed calls,
// and if the service is announced, it also logs the method once and explains the fix.
func (s *Server) unservedMessage(method string, key Key) string {
	if !key.Keyed {
		return fmt.Sprintf("node %s serves no method %.128q", s.cfg.Name, method)
	}
	s.stats.Add(stats.KeyedUnserved)
	service := wire.ServiceOf(method)
	if s.router.View().Announced(wire.ServiceID(service)).Len() == 0 {
		return fmt.Sprintf("no member serves %.128q, the service of %.128q", service, method)
	}
	if s.unserved.shouldLog(method) {
		s.log.Warn().Str("method", method).Uint32("partition", key.Partition).Msg(
			"keyed calls fail because their owner has no handler for the method; register the method on every member that serves its service")
	}
	return fmt.Sprintf("node %s owns the key (partition %d) and serves no method %.128q, though it serves others of the service; "+
		"if the name is right, register the method on every member that serves %.128q", s.cfg.Name, key.Partition, method, service)
}
