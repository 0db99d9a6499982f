package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// Inline implements mesh.Inliner. It looks up the method, for ServeCall as well, and reports
// whether its handler never blocks.
func (s *Server) Inline(in *mesh.Incoming) bool {
	h := s.handlerOf(in)
	// A next owner must probe the owner before it serves the call, which blocks.
	return h != nil && h.Spec.Internal.Inline && in.Meta.Takeover == wire.ServedByOwner
}

// handlerOf returns the handler of a call's method, or nil. It first tries the handler of an
// earlier call, which in remembers, because most calls are of the same method.
func (s *Server) handlerOf(in *mesh.Incoming) *handler {
	if h, ok := in.Found.(*handler); ok && h.Spec.Name() == string(in.Method) {
		return h
	}
	h := s.handlers.findBytes(in.Method)
	if h != nil && !h.made { // the method may get a handler of its own
		in.Found = h
	}
	return h
}

// ServeCall serves a call from a peer. It implements mesh.Handler.
func (s *Server) ServeCall(in *mesh.Incoming) {
	h := s.handlerOf(in)
	if h == nil {
		s.refuseUnserved(in)
		return
	}
	if h.Spec.Streams() != (in.Stream() != nil) {
		refusal := s.refusal(s.router.View(), "%s is %s", h.Spec.Name(), shapeOf(h.Spec))
		_ = in.Reply(uint64(rpc.Unimplemented), refusal, nil)
		return
	}
	var call service // filled in where it lies: a copy of what was just written stalls the processor
	call.server, call.in, call.h = s, in, h
	if !s.admit(in, h, &call.key) {
		return
	}
	if h.Spec.Streams() {
		s.serveStream(in, h, call.key)
		return
	}
	var refused *rpc.Error
	if call.ticket, refused = s.take(h, rpc.Priority(in.Meta.Priority)); refused != nil {
		call.key.permit.Release()
		s.shed(in, refused)
		return
	}
	if !in.Inline() { // an inline call is over before anybody could wait for it
		if g := s.enter(); g != nil { // else the endpoint alone counts the call
			defer g.Leave()
		}
	}
	call.ctx = s.contextOf(in, h, &call.key)
	if h.Mailbox {
		s.trackQueued(call.ctx, in.Place(), &call.ticket)
	}
	s.guard.Protect(&call.ctx.Info, call.work, call.end)
}

// shapeOf says how a method must be called.
func shapeOf(s *rpc.Spec) string {
	if s.Streams() {
		return "a stream, to be opened rather than called"
	}
	return "no stream; it is to be called"
}

// requestOf returns the request in the handler's type. Raw bytes stay in the call's buffer, which
// is the handler's until it returns.
func (s *Server) requestOf(spec *rpc.Spec, in *mesh.Incoming) (any, error) {
	if in.Meta.Encoding != 0 {
		var err error
		if in.Body, err = s.codec.Decompress(in.Body, in.Meta.Encoding); err != nil {
			return nil, err
		}
	}
	if spec.Internal.Request.Raw {
		return &in.Body, nil
	}
	req, err := spec.Internal.Request.Decode(in.Body)
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	return req, nil
}

// unencodable logs why a reply cannot be encoded, and returns the error that the caller gets
// instead.
func (s *Server) unencodable(h *handler, err error) *rpc.Error {
	s.repeats.Error().Err(err).Str("method", h.Spec.Name()).Msg("reply cannot be encoded")
	if errors.Is(err, rpc.ResourceExhausted) {
		return rpc.Errorf(rpc.ResourceExhausted, "the reply exceeds the limit of %d bytes", s.codec.Limit).After(rpc.NeverRetry)
	}
	return rpc.Errorf(rpc.Internal, "the reply cannot be encoded")
}

// replyBody sends an encoded reply, compressed if the method says so. Metadata cost time, so
// uncompressed replies go without them if the call is inline, or if it is keyed and the owner
// serves it.
func (s *Server) replyBody(in *mesh.Incoming, h *handler, key *Key, body []byte) {
	how := rpc.Compression(h.Spec.Internal.Compression)
	if len(body) > in.MaxReply() {
		how = rpc.NoCompression // it is refused anyway
	}
	if how == rpc.NoCompression && h.Effect == execution.Plain && (key.Keyed && key.Takeover == wire.ServedByOwner || in.Inline()) {
		_ = in.Reply(mesh.CodeOK, nil, body)
		return
	}
	meta := in.ReplyMeta()
	meta.Takeover, meta.Load, meta.Effect = key.Takeover, uint32(s.router.Endpoint.Serving()), uint8(h.Effect)
	if how == rpc.NoCompression {
		_ = in.Reply(mesh.CodeOK, meta, body)
		return
	}
	buf := s.codec.Buffer()
	defer s.codec.Recycle(buf)
	body, *buf, meta.Encoding = s.codec.Compress(*buf, body, how)
	_ = in.Reply(mesh.CodeOK, meta, body)
}

// handlerContext is a context that knows its call.
type handlerContext interface {
	context.Context
	about() *rpc.Info
}

func (c *servedContext) about() *rpc.Info { return &c.Info }

// admit decides whether this node serves a call. It checks the caller and its role,
// and the key, which it describes in key. If the node does not serve the call, admit has answered
// it.
func (s *Server) admit(in *mesh.Incoming, h *handler, key *Key) bool {
	// The sender of a Reach is no member yet.
	if (in.Meta.Caller != 0 || len(s.cfg.Interceptors) > 0) && h.Spec != routing.Reach.Spec() {
		s.awaitMember(in)
	}
	if in.Meta.Caller != 0 && !s.believes(in) || len(in.Meta.User) > 0 && !s.mayDeliver(in) || !s.authorizeRemote(in, h.Spec) {
		return false
	}
	if in.Meta.Partition == wire.NoPartition {
		return true
	}
	if refusal := s.wrongKey(in.Meta); refusal != nil {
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
	taken, alive, refusal := s.admitTakeover(in.Context(), h.Spec, in.Meta)
	switch {
	case alive != nil:
		s.relay(in, alive)
	case refusal != nil:
		_ = in.Reply(uint64(rpc.NotOwner), refusal, nil)
	case taken.Takeover == wire.ServedByOwner: // the caller did not know that this node is the owner
		return s.admitOwned(in, h, key)
	default:
		*key = taken
		return true
	}
	return false
}

// admitOwned decides about a call to an owner. The call waits while the node is not ready to serve
// a partition that it has just gained.
func (s *Server) admitOwned(in *mesh.Incoming, h *handler, key *Key) bool {
	key.Keyed, key.Partition = true, uint32(in.Meta.Partition)
	var waits time.Duration // when the call began to wait, since the node's start; 0: it does not
	for {
		v := s.router.View()
		if refusal := s.checkOwner(v, h.Spec, in.Meta); refusal != nil {
			_ = in.Reply(uint64(rpc.NotOwner), refusal, nil)
			return false
		}
		again := s.EnterPartition(v, h.Spec.Internal.ServiceID, key)
		if again == nil {
			if waits != 0 {
				key.waited = s.router.Now() - waits
			}
			return true
		}
		if waits == 0 {
			waits = s.router.Now()
			if !in.Inline() {
				s.stats.Add(stats.HeldCalls)
			}
		}
		if !s.awaitServing(in, v, again) {
			return false
		}
		if s.router.Paused(time.Now()) {
			s.refusePaused(in)
			return false
		}
	}
}

// refusePaused answers a keyed call for a node that has only just continued after a pause.
func (s *Server) refusePaused(in *mesh.Incoming) {
	s.stats.Add(stats.NotOwnerSent)
	_ = in.Reply(uint64(rpc.NotOwner), s.refusal(s.router.View(), "node %s is not ready: %s", s.cfg.Name, routing.WhyPaused), nil)
}

// checkOwner checks a keyed call against this node's own table. The refusal names the owner by that
// table, if the node has a table to trust.
func (s *Server) checkOwner(v *routing.View, spec *rpc.Spec, m *wire.Meta) *wire.Meta {
	if refusal := s.refuseKeyed(v, m); refusal != nil {
		return refusal
	}
	partition := uint32(m.Partition)
	if owner := v.Of(spec.Internal.ServiceID).Table.Owner(partition); owner != s.cfg.Name && !s.cfg.Hooks.Planted().ServeForeign {
		return s.notOwner(v, partition, owner)
	}
	return nil
}

// refuseKeyed returns the refusal of a keyed call that this node cannot even look up, or nil.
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

// notOwner returns the refusal of a call that another node should get. An empty owner means that
// nobody owns any key now.
func (s *Server) notOwner(v *routing.View, partition uint32, owner string) *wire.Meta {
	s.stats.Add(stats.NotOwnerSent)
	refusal := s.refusal(v, "node %s does not own partition %d; by its table %s does", s.cfg.Name, partition, owner)
	refusal.Owner = []byte(owner)
	return refusal
}

// maxUnserved is how many unserved methods a node logs. It is bounded because anybody can ask for
// any method.
const maxUnserved = 64

// unserved holds the methods that this node does not serve although it was called with a key that
// it owns. The zero value is ready.
//
// Invariant: told has each method that was logged, and at most maxUnserved.
type unserved struct {
	mu   sync.Mutex
	told map[string]bool
}

// news reports whether a method should be logged. It returns true once for each method.
func (u *unserved) news(method string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.told[method] || len(u.told) >= maxUnserved {
		return false
	}
	if u.told == nil {
		u.told = make(map[string]bool)
	}
	u.told[method] = true
	return true
}

// refuseUnserved answers a call of a method that this node does not serve. For a keyed call it says
// so only if this node owns the key. Otherwise the owner may well serve the method.
func (s *Server) refuseUnserved(in *mesh.Incoming) {
	v, method := s.router.View(), string(in.Method)
	key := Key{Keyed: in.Meta.Partition != wire.NoPartition, Partition: uint32(in.Meta.Partition)}
	if key.Keyed {
		refusal := s.refuseKeyed(v, in.Meta)
		if refusal == nil {
			if owner := v.Of(rpcspec.ServiceID(rpcspec.ServiceOf(method))).Table.Owner(key.Partition); owner != s.cfg.Name {
				refusal = s.notOwner(v, key.Partition, owner)
			}
		}
		if refusal != nil {
			_ = in.Reply(uint64(rpc.NotOwner), refusal, nil)
			return
		}
	}
	_ = in.Reply(uint64(rpc.Unimplemented), s.refusal(v, "%s", s.whyUnserved(method, key)), nil)
}

// whyUnserved returns the message that this node does not serve a method. If the node should serve
// it as the owner of a key, the message says what to do. The node then also counts the call, and
// logs it once for each method.
func (s *Server) whyUnserved(method string, key Key) string {
	if !key.Keyed {
		return fmt.Sprintf("node %s serves no method %.128q", s.cfg.Name, method)
	}
	s.stats.Add(stats.KeyedUnserved)
	service := rpcspec.ServiceOf(method)
	if s.router.View().Announced(rpcspec.ServiceID(service)).Len() == 0 {
		return fmt.Sprintf("no member serves %.128q, the service of %.128q", service, method)
	}
	if s.unserved.news(method) {
		s.log.Warn().Str("method", method).Uint32("partition", key.Partition).Msg(
			"this node owns keys of a method that it does not serve: calls to them fail; register the method on every member that serves its service")
	}
	return fmt.Sprintf("node %s owns the key (partition %d) and serves no method %.128q, though it serves others of the service; "+
		"if the name is right, register the method on every member that serves %.128q", s.cfg.Name, key.Partition, method, service)
}
