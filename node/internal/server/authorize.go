package server

import (
	"fmt"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// authorize returns the error for a caller that lacks the role that a method requires, or nil. It
// logs the admin calls of non-members. It runs at the serving node, whatever the entry point;
// callers skip it only where it would neither deny nor log.
func (s *Server) authorize(method string, need rpc.Role, who rpc.Identity) *rpc.Error {
	if who.Role < need {
		s.stats.Add(stats.CallsDenied)
		s.repeats.Warn().Str("method", method).Str("caller", who.Name).Stringer("role", who.Role).Stringer("required", need).
			Msg("call denied: the caller lacks the required role")
		return dispatch.MarkNotExecuted(rpc.Errorf(rpc.PermissionDenied, "%s", denial(method, need, who)), true)
	}
	if need == rpc.RoleAdmin && !who.Member {
		s.audit.Info().Str("method", method).Str("caller", who.Name).Stringer("role", who.Role).Bool("verified", who.Verified).
			Msg("admin call")
	}
	return nil
}

func denial(method string, need rpc.Role, who rpc.Identity) string {
	return fmt.Sprintf("%s requires the role %s; %.160s has the role %s", method, need, who, who.Role)
}

// authorizeRemote is authorize for a call from a connection. If it returns false, it has answered
// the call.
func (s *Server) authorizeRemote(in *mesh.Incoming, spec *rpc.Spec) bool {
	need := rpc.Role(spec.Internal.Role)
	if in.Meta.Caller != 0 {
		if need < rpc.RoleAdmin && carriedRole(in.Meta.Caller) >= need { // avoids copying the name
			return true
		}
	} else if in.PeerName() != "" {
		return need < rpc.RoleAdmin || s.authorizeNode(in, spec) // a node has at least RoleCall
	}
	e := s.authorize(spec.Name(), need, s.callerOf(in))
	if e != nil {
		_ = in.Reply(uint64(e.Code), s.refusal(s.router.View(), "%s", e.Message), nil)
	}
	return e == nil
}

// authorizeNode decides on an admin call that a node makes for itself. With TLS, a node's
// certificate is not enough: the node must be a member. It may have just joined, so the call waits
// for gossip, and a refusal tells the node to retry. Only Reach is called before joining.
func (s *Server) authorizeNode(in *mesh.Incoming, spec *rpc.Spec) bool {
	if !s.cfg.TLS || s.noteOf(in).who.Member || spec == routing.Reach.Spec() {
		return true
	}
	s.awaitMember(in)
	who := s.peerIdentity(in)
	if who.Role == rpc.RoleAdmin { // a member by now, or its certificate has that role
		_ = s.authorize(spec.Name(), rpc.RoleAdmin, who) // only logs
		return true
	}
	s.stats.Add(stats.CallsDenied)
	refusal := s.refusal(s.router.View(), "%s, and node %s does not know it as a member yet", denial(spec.Name(), rpc.RoleAdmin, who), s.cfg.Name)
	_ = in.Reply(uint64(rpc.NotOwner), refusal, nil)
	return false
}

// carriedRole returns the role of the original caller of a forwarded call.
func carriedRole(c wire.Caller) rpc.Role {
	return dispatch.EffectiveRole(rpc.Role(c / wire.CallerRole % 4))
}
