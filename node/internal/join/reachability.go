package join

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
)

// Reach asks a node to test whether the caller is reachable at its advertised address. A joining
// node calls it before it is admitted. Only nodes may call it, and only about themselves or a
// member. The reply reveals only whether, and over which protocols, that node is reachable.
var Reach = rpc.NewMethod[ReachRequest, ReachReply]("mesh.Reach", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))

type (
	// ReachRequest identifies the caller and the address to test. Without Addr and Yours, it only asks for the
	// caller's remaining hold-down.
	ReachRequest struct {
		Node string `json:"node"` // name of the caller; Boot is its boot id
		Boot uint64 `json:"boot"`
		Addr string `json:"addr"` // "ip:port", for TCP and UDP; empty: only report Yours
		// Yours is the callee's advertised address if the caller could not reach it there, and
		// empty otherwise.
		Yours string `json:"yours,omitempty"`
		// WaitMillis is the hold-down for the callee, in ms: how long it should own no keys because
		// the caller has seen it flap.
		WaitMillis uint64 `json:"wait_ms,omitempty"`
		// Probe limits the test to one TCP connection, and may name a member to test instead of the
		// caller. See member.ReachRequest.
		Probe string `json:"probe,omitempty"`
		// Routed replaces the test: the node replies once it routes to the caller, or fails with
		// Unavailable after 2 s.
		Routed bool `json:"routed,omitempty"`
	}
	// ReachReply is the result of the test.
	ReachReply struct {
		Reached member.Reachability `json:"reached"`
		// WaitMillis is the hold-down for the caller, in ms: how long it should own no keys because
		// the callee has seen it flap.
		WaitMillis uint64 `json:"wait_ms,omitempty"`
	}
)

func (j *Joiner) AnswerReach(ctx context.Context, req *ReachRequest) (*ReachReply, error) {
	cluster := j.router.Cluster()
	about, ok := rpc.InfoFrom(ctx)
	if !ok || req.Node == "" || about.Peer != req.Node || about.Caller.Name != req.Node || req.Node == j.cfg.Name {
		return nil, rpc.Errorf(rpc.PermissionDenied, "%s may be called only by another node, under its own name", Reach.Name())
	}
	// A leaving node waits for a joining member if no other can take its state, and that member has no other way in.
	v := j.router.View()
	awaitsCaller := v.Table.Len() == 0 && v.Peers[req.Node] != nil
	if cluster == nil || j.router.Stopping() && !awaitsCaller {
		return nil, rpc.Errorf(rpc.Unavailable, "node %s is stopping", j.cfg.Name)
	}
	if req.Routed {
		return &ReachReply{}, j.awaitRoute(ctx, req.Node, req.Boot)
	}
	ask := member.ReachRequest{Name: req.Node, Boot: req.Boot, Wait: holdDownOf(req.WaitMillis), Probe: req.Probe}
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

// holdDownOf converts a hold-down received from a peer. It is capped at 24 hours to avoid overflow.
func holdDownOf(millis uint64) time.Duration {
	return time.Duration(min(millis, uint64(24*time.Hour/time.Millisecond))) * time.Millisecond
}

// contact implements gossip.Config.Contact.
func (j *Joiner) contact(ctx context.Context, who member.Identity, addr netip.AddrPort) (member.Identity, error) {
	conn, err := j.router.Links.Contact(ctx, who, addr)
	if mayBeAnother := errors.Is(err, transport.ErrWrongPeer) || errors.Is(err, transport.ErrCertificate); mayBeAnother {
		return gossip.IdentifyThrough(j.router.Endpoint)(ctx, addr)
	} else if err != nil {
		return member.Identity{}, gossip.ExplainDial(err)
	}
	return member.Identity{Name: conn.Peer().Name, Boot: conn.Peer().Boot}, nil
}

// askReach calls Reach on the node at addr. Membership calls it before joining through that node.
func (j *Joiner) askReach(ctx context.Context, addr netip.AddrPort, ask member.ReachRequest) (member.ReachReply, error) {
	conn, err := j.router.Links.Contact(ctx, member.Identity{Name: ask.To}, addr)
	if err != nil {
		return member.ReachReply{}, gossip.ExplainDial(err)
	}
	req := ReachRequest{Node: ask.Name, Boot: ask.Boot, WaitMillis: uint64(ask.Wait.Milliseconds()), Probe: ask.Probe}
	if ask.Addr.IsValid() {
		req.Addr = ask.Addr.String()
	}
	if ask.Yours.IsValid() {
		req.Yours = ask.Yours.String()
	}
	return j.callReach(ctx, conn, &req)
}

// callReach calls Reach on a connection, which may lead to a node that is not a member yet.
func (j *Joiner) callReach(ctx context.Context, conn *mux.Conn, req *ReachRequest) (member.ReachReply, error) {
	body, err := Reach.Spec().Request().Encode(nil, req, 0)
	if err != nil {
		return member.ReachReply{}, err
	}
	due, _ := ctx.Deadline()
	reply, err := conn.Call(ctx, &mux.Request{
		Method: Reach.Name(), Deadline: due, Body: body,
		Meta: rpcwire.NodeMeta(),
	})
	if err != nil {
		return member.ReachReply{}, err
	}
	defer reply.Release()
	if reply.Code != mux.CodeOK {
		err := rpcwire.ErrorOf(reply)
		switch rpc.CodeOf(err) {
		case rpc.Unimplemented, rpc.PermissionDenied, rpc.Unauthenticated:
			j.cfg.Log.Debug().Str("member", conn.Peer().Name).Err(err).Msg("member declined the reachability check")
			return member.ReachReply{}, nil
		}
		return member.ReachReply{}, err
	}
	decoded, err := Reach.Spec().Reply().Decode(reply.Body)
	if err != nil {
		return member.ReachReply{}, err
	}
	got := decoded.(*ReachReply)
	return member.ReachReply{Reached: got.Reached, Wait: holdDownOf(got.WaitMillis)}, nil
}
