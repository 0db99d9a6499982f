package routing

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mesh"
)

// identify asks the process at addr for its identity, by a handshake. It returns refusals as errors
// of package membership.
func (r *Router) identify(ctx context.Context, addr netip.AddrPort) (membership.Identity, error) {
	conn, err := r.Endpoint.Dial(ctx, addr.String(), "")
	if err != nil {
		return membership.Identity{}, asMembership(err)
	}
	defer conn.Close()
	who := conn.Peer()
	return membership.Identity{Name: who.Name, Boot: who.Boot}, nil
}

func asMembership(err error) error {
	for _, pair := range [][2]error{
		{transport.ErrCluster, membership.ErrClusterMismatch},
		{transport.ErrGossipKey, membership.ErrGossipKeyMismatch},
		{transport.ErrVersion, membership.ErrProtocolMismatch},
	} {
		if errors.Is(err, pair[0]) {
			return fmt.Errorf("%w: %w", pair[1], err)
		}
	}
	return err
}

// Reach asks a node to test whether it can reach the caller at the address that the caller
// advertises. A joining node asks this before it is let in. Only nodes may call it, and only about
// themselves or a member. The answer says no more than whether that node can be reached, and how.
var Reach = rpc.NewMethod[ReachRequest, ReachReply]("mesh.Reach", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))

type (
	// ReachRequest says who the caller is and where it can be reached.
	ReachRequest struct {
		Node string `json:"node"` // name of the caller; Boot is its boot id
		Boot uint64 `json:"boot"`
		Addr string `json:"addr"` // "ip:port", for TCP and UDP; empty: only report Yours
		// Yours is the address that the asked node advertises, if the caller could not reach it
		// there, else empty.
		Yours string `json:"yours,omitempty"`
		// WaitMillis is for how long, in ms, the asked node should own nothing, because the caller
		// has seen it come and go repeatedly.
		WaitMillis uint64 `json:"wait_ms,omitempty"`
		// Probe limits the test to one TCP connection, and may name a member to test instead of the
		// caller. See membership.ReachRequest.
		Probe string `json:"probe,omitempty"`
		// Routed replaces the test: the node replies once it routes to the caller, or fails with
		// Unavailable after 2 s.
		Routed bool `json:"routed,omitempty"`
	}
	// ReachReply is the result of the test.
	ReachReply struct {
		Reached membership.Reachability `json:"reached"`
		// WaitMillis is for how long, in ms, the caller should own nothing, because the asked node
		// has seen it come and go repeatedly.
		WaitMillis uint64 `json:"wait_ms,omitempty"`
	}
)

// AnswerReach serves Reach.
func (r *Router) AnswerReach(ctx context.Context, req *ReachRequest) (*ReachReply, error) {
	cluster := r.cluster.Load()
	about, ok := rpc.InfoFrom(ctx)
	if !ok || req.Node == "" || about.Peer != req.Node || about.Caller.Name != req.Node || req.Node == r.cfg.Name {
		return nil, rpc.Errorf(rpc.PermissionDenied, "%s is for nodes, about themselves", Reach.Name())
	}
	if cluster == nil || r.Stopping() {
		return nil, rpc.Errorf(rpc.Unavailable, "node %s is stopping", r.cfg.Name)
	}
	if req.Routed {
		return &ReachReply{}, r.awaitRoute(ctx, req.Node, req.Boot)
	}
	ask := membership.ReachRequest{Name: req.Node, Boot: req.Boot, Wait: waitOf(req.WaitMillis), Probe: req.Probe}
	for _, text := range []struct {
		from string
		to   *netip.AddrPort
	}{{req.Addr, &ask.Addr}, {req.Yours, &ask.Yours}} {
		if text.from == "" {
			continue
		}
		addr, err := netip.ParseAddrPort(text.from)
		if err != nil {
			return nil, rpc.Errorf(rpc.InvalidArgument, "%.64q is not ip:port", text.from)
		}
		*text.to = addr
	}
	reply, err := cluster.AnswerReach(ctx, ask)
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	return &ReachReply{Reached: reply.Reached, WaitMillis: uint64(reply.Wait.Milliseconds())}, nil
}

// waitOf converts a wait received from outside. It caps values that would overflow.
func waitOf(millis uint64) time.Duration {
	return time.Duration(min(millis, uint64(24*time.Hour/time.Millisecond))) * time.Millisecond
}

// askReach sends Reach to the node at addr. Membership calls it before this node joins by that one.
func (r *Router) askReach(ctx context.Context, addr netip.AddrPort, ask membership.ReachRequest) (membership.ReachReply, error) {
	conn, err := r.Endpoint.Dial(ctx, addr.String(), ask.To)
	if err != nil {
		return membership.ReachReply{}, asMembership(err)
	}
	defer conn.Close()
	req := ReachRequest{Node: ask.Name, Boot: ask.Boot, WaitMillis: uint64(ask.Wait.Milliseconds()), Probe: ask.Probe}
	if ask.Addr.IsValid() {
		req.Addr = ask.Addr.String()
	}
	if ask.Yours.IsValid() {
		req.Yours = ask.Yours.String()
	}
	return r.callReach(ctx, conn, &req)
}

// callReach calls Reach on a connection, which may lead to a node that is not a member yet.
func (r *Router) callReach(ctx context.Context, conn *mesh.Conn, req *ReachRequest) (membership.ReachReply, error) {
	body, err := Reach.Spec().Internal.Request.Encode(nil, req, 0)
	if err != nil {
		return membership.ReachReply{}, err
	}
	due, _ := ctx.Deadline()
	reply, err := conn.Call(ctx, &mesh.Request{
		Method: Reach.Name(), Deadline: due, Body: body,
		Meta: rpcwire.NodeMeta(),
	})
	if err != nil {
		return membership.ReachReply{}, err
	}
	defer reply.Release()
	if reply.Code != mesh.CodeOK {
		err := rpcwire.ErrorOf(reply)
		switch rpc.CodeOf(err) {
		case rpc.Unimplemented, rpc.PermissionDenied, rpc.Unauthenticated:
			r.log.Debug().Str("member", conn.Peer().Name).Err(err).Msg("a member does not try whether it reaches this node")
			return membership.ReachReply{}, nil
		}
		return membership.ReachReply{}, err
	}
	decoded, err := Reach.Spec().Internal.Reply.Decode(reply.Body)
	if err != nil {
		return membership.ReachReply{}, err
	}
	got := decoded.(*ReachReply)
	return membership.ReachReply{Reached: got.Reached, Wait: waitOf(got.WaitMillis)}, nil
}
