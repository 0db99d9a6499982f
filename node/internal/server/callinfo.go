package server

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// Key is what a call says about its key.
type Key struct {
	Keyed     bool
	Partition uint32
	Takeover  wire.Takeover  // how a node that is not the owner serves it
	permit    handoff.Permit // through the gate of a service whose state moves
	waited    time.Duration  // until this node served the partition
}

// servedContext is everything that a handler gets besides its request, in one allocation.
type servedContext struct {
	call mesh.CallContext
	execution.ServerContext[rpc.Info]
}

// keyedContext is a servedContext with the key of its call, in the same allocation.
type keyedContext struct {
	servedContext
	key [keyRoom]byte
}

// keyRoom is the longest key, in bytes, that a handler can get without another allocation.
const keyRoom = 40

// contextOf returns the context for a handler. Inline calls of a connection share one.
func (s *Server) contextOf(in *mesh.Incoming, h *handler, key *Key) *servedContext {
	ctx, reused := in.Scratch.(*servedContext)
	var room []byte
	if !reused {
		if key.Keyed && !in.Inline() && len(in.Meta.Key) <= keyRoom {
			whole := new(keyedContext)
			ctx, room = &whole.servedContext, whole.key[:]
		} else {
			ctx = new(servedContext)
		}
		ctx.Context = &ctx.call
		if in.Inline() {
			in.Scratch = ctx
		}
	}
	in.Bind(&ctx.call)
	ctx.Info = rpc.Info{
		Method: h.Spec.Name(), Peer: in.PeerName(), Metadata: rpcwire.MetadataOf(in.Meta.User),
		Keyed: key.Keyed, Partition: key.Partition, Attempt: int(in.Meta.Attempt),
		Priority: rpc.Priority(in.Meta.Priority),
		Failover: key.Takeover == wire.ServedByFallback, Spilled: key.Takeover == wire.Spilled, Waited: key.waited,
	}
	if in.Meta.Caller == 0 {
		ctx.Info.Caller = s.noteOf(in).who
	} else {
		ctx.Info.Caller = s.callerOf(in)
	}
	if key.Keyed {
		ctx.tellKey(in, room)
	}
	return ctx
}

// tellKey gives the handler its key. The key of an inline call stays in the read buffer, because
// the context is valid no longer than that. Other handlers may ask for the key after the frame has
// been reused, so theirs is copied, into room if it fits.
func (c *servedContext) tellKey(in *mesh.Incoming, room []byte) {
	switch text := in.Meta.Key; {
	case in.Inline():
		c.Info.Internal.BorrowKey(text)
	case len(text) <= len(room):
		c.Info.Internal.BorrowKey(room[:copy(room, text)])
	default:
		c.Info.SetKey(string(text))
	}
}

// wrongKey returns the refusal of a call whose partition does not match its key, or nil. Handlers
// and interceptors decide by the key, but the partition decides which node serves the call. A
// caller must not be able to combine one key with the partition of another.
func (s *Server) wrongKey(m *wire.Meta) *wire.Meta {
	v := s.router.View()
	switch partition := v.Table.PartitionBytes(m.Key); {
	case len(m.Key) > rpcspec.MaxKey:
		return s.refusal(v, "a key of %d bytes; want at most %d", len(m.Key), rpcspec.MaxKey)
	case int64(partition) != m.Partition && m.Partition < int64(v.Table.Params().Partitions):
		return s.refusal(v, "the key %.64q is of partition %d, not %d", m.Key, partition, m.Partition)
	}
	return nil
}

// peerNote caches what this node knows of the peer at the other end of a connection, so that not
// every call has to look it up.
//
// Invariant: it is valid for the view whose changed channel is asOf, and never changes.
type peerNote struct {
	asOf   chan struct{}
	who    rpc.Identity
	waited bool // a call has waited long enough for the sender to become known
	told   bool // it was logged that the sender is not believed
}

// peerIdentity returns the identity of the peer that sent a call.
func (s *Server) peerIdentity(in *mesh.Incoming) rpc.Identity {
	return s.noteOf(in).who
}

func (s *Server) noteOf(in *mesh.Incoming) *peerNote {
	v, value := s.router.View(), in.ConnValue()
	old, noted := value.Load().(*peerNote)
	if noted && old.asOf == v.Changed {
		return old
	}
	note := &peerNote{asOf: v.Changed, who: v.IdentityOf(in.Peer())}
	if noted {
		note.waited, note.told = old.waited, old.told
	}
	value.Store(note)
	return note
}

// noted replaces the peer's note by an edited copy.
func (s *Server) noted(in *mesh.Incoming, edit func(*peerNote)) {
	next := *s.noteOf(in)
	edit(&next)
	in.ConnValue().Store(&next)
}

// awaitMember makes a call wait until this node knows its sender as a member, if the sender says
// that it is a node. A member that has just joined may call before gossip has announced it here. A
// decision by the caller's identity would then turn it away for good. Use awaitMember only for
// calls that need such a decision. A connection waits once, because its sender may be no member at
// all.
func (s *Server) awaitMember(in *mesh.Incoming) {
	note := s.noteOf(in)
	if note.who.Member || note.waited || in.Inline() || in.PeerName() == "" || in.PeerName() == s.cfg.Name {
		return
	}
	ctx, cancel := context.WithTimeout(in.Context(), routing.MemberWait)
	defer cancel()
	err := s.router.WaitView(ctx, func(v *routing.View) bool { return s.ctx.Err() != nil || v.IdentityOf(in.Peer()).Member })
	if err != nil && in.Context().Err() == nil {
		s.noted(in, func(note *peerNote) { note.waited = true })
	}
}

// callerOf returns who makes a call that was admitted: its sender, or whom it carries it for.
func (s *Server) callerOf(in *mesh.Incoming) rpc.Identity {
	m := in.Meta
	if m.Caller == 0 {
		return s.peerIdentity(in)
	}
	return rpc.Identity{
		Name: string(m.CallerName), Member: m.Caller&wire.CallerMember != 0,
		Verified: m.Caller&wire.CallerVerified != 0 && in.Peer().Verified, Role: carriedRole(m.Caller),
	}
}

// believes reports whether the sender of a call may say that it carries the call for somebody else.
// Only members may. Other senders get an answer, and the call is not executed. A node that this one
// does not know as a member may have just joined, so it is told to try again, as when tables
// differ.
func (s *Server) believes(in *mesh.Incoming) bool {
	v, m := s.router.View(), in.Meta
	badly := m.Caller&wire.CallerForwarded == 0 || m.Caller&wire.CallerMember != 0 && len(m.CallerName) == 0
	if !badly && s.peerIdentity(in).Member {
		return true
	}
	s.stats.Add(stats.CallersRefused)
	if !s.noteOf(in).told { // once per connection
		s.noted(in, func(note *peerNote) { note.told = true })
		s.log.Warn().Str("method", string(in.Method)).Str("peer", in.PeerName()).Str("certificate", in.Peer().Subject).Bytes("claimed", m.CallerName[:min(len(m.CallerName), 128)]).
			Msg("a call was refused: its sender, which is no member, says that it carries the call for somebody else")
	}
	code, refusal := rpc.NotOwner, s.refusal(v, "node %s does not know %s as a proven member yet, and takes nobody else's word for whom a call is", s.cfg.Name, in.PeerName())
	switch {
	case badly:
		code, refusal = rpc.InvalidArgument, s.refusal(v, "it is not said properly for whom the call is carried")
	case in.PeerName() == "":
		code, refusal = rpc.PermissionDenied, s.refusal(v, "a client calls for itself; only a member may say for whom it carries a call")
	}
	_ = in.Reply(uint64(code), refusal, nil)
	return false
}

// mayDeliver refuses a durable call that does not come from a member, and reports whether the call
// may go on. Anybody else could take the ID of another's call. The outbox cannot check this itself,
// because a relay hides the sender.
func (s *Server) mayDeliver(in *mesh.Incoming) bool {
	durable := slices.ContainsFunc(in.Meta.User, func(p wire.Pair) bool { return string(p.Key) == execution.DurableKey })
	if !durable || s.router.Vouches(in.Peer()) {
		return true
	}
	if s.awaitMember(in); s.router.Vouches(in.Peer()) {
		return true
	}
	s.stats.Add(stats.CallersRefused)
	v := s.router.View()
	if in.PeerName() == "" {
		_ = in.Reply(uint64(rpc.PermissionDenied), s.refusal(v, "the metadata %s is the outbox's own: enqueue the call", execution.DurableKey), nil)
	} else { // it may have just joined
		_ = in.Reply(uint64(rpc.NotOwner), s.refusal(v, "node %s takes durable calls from members only, and does not know %s as one yet", s.cfg.Name, in.PeerName()), nil)
	}
	return false
}
