package node

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Watch tells a client which members there are, and what they serve: all of them first, and then
// each change. From that, a client computes the same tables as the members.
var Watch = rpc.NewStream[WatchRequest, WatchEvent]("mesh.Watch", rpc.Requires(rpc.RoleRead))

type (
	// WatchRequest is empty. A watch ends when its caller closes the stream.
	WatchRequest struct{}
	// WatchEvent is a change of the members. If the reader is slow, one event has several changes.
	// If it takes nothing for Limits.Transport.StallTimeout, the stream ends as Unavailable.
	WatchEvent struct {
		Node       string        `json:"node"` // who tells
		All        bool          `json:"all,omitempty"`
		Partitions uint32        `json:"partitions"`
		Slack      int           `json:"slack_permille"`
		Changed    []WatchMember `json:"changed,omitempty"` // or new; with All: every member
		Gone       []string      `json:"gone,omitempty"`
		// Fingerprint is that of the table of the mesh itself after the change, 16 hex digits.
		Fingerprint string `json:"fingerprint"`
	}
	// WatchMember is a live member.
	WatchMember struct {
		Name     string  `json:"name"`
		Addr     string  `json:"addr"`
		Zone     string  `json:"zone,omitempty"`
		Weight   float64 `json:"weight"`
		State    string  `json:"state"` // as in MemberInfo.Serving; a member that is not proven is joining
		Boot     uint64  `json:"boot"`
		Services []byte  `json:"services,omitempty"` // ids of services, as gossip has them
	}
)

// outsideName stands for a client in messages. No member can have it, because it has a space.
const outsideName = "a client"

// newOutside returns the part of a node that makes calls, for a Client. It has no port and no
// gossip. What a node learns from gossip, learn tells it.
func newOutside(c ClientConfig) (*Node, error) {
	cfg, err := (Config{
		Name: outsideName, Network: c.Network, TLS: c.TLS, Logger: c.Logger, Gossip: Gossip{Insecure: true},
		Interceptors: Interceptors{Client: c.Interceptors},
		Calls:        rpc.CallPolicy{Timeout: c.Timeout}, Limits: Limits{Transport: c.Limits, ProbeTimeout: outsidePatience},
	}).withDefaults()
	if err != nil {
		return nil, err
	}
	n := &Node{base: newBase(cfg)}
	n.outside = true
	if n.routing, err = newRouting(n.base, n); err != nil {
		return nil, err
	}
	n.serving = &serving{base: n.base, routing: n.routing}
	n.calling = newCalling(n.base, n.routing, n.serving)
	n.endpoint, err = mesh.NewEndpoint(mesh.Config{
		Network: cfg.Network, Cluster: c.Cluster, TLS: (*mesh.TLS)(c.TLS), Limits: mesh.Limits(c.Limits), Logger: c.Logger,
		Liveness: mesh.Liveness{After: outsidePatience, Yield: n.calling.mayYield},
	})
	if err != nil {
		return nil, err
	}
	n.bodies.limit = n.endpoint.Limits().MaxBody
	return n, nil
}

// learn makes this node, which is none, route by what a member tells. The error means that the
// event is wrong, or one before it was, so all members have to be told again.
func (n *Node) learn(e *WatchEvent) error {
	r := n.routing
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := *r.view.Load()
	params := router.Params{Partitions: e.Partitions, SlackPermille: e.Slack}
	if !old.joined || old.table.Params() != params {
		table, err := router.New(nil, params)
		if err != nil {
			return err
		}
		old.placements = placements{placement: &placement{table: table}}
		r.fillSets(&old)
	}
	members := map[string]membership.Member{}
	if !e.All {
		for _, m := range old.members.Members {
			members[m.Name] = m
		}
	}
	for _, name := range e.Gone {
		delete(members, name)
	}
	for _, m := range e.Changed {
		addr, err := netip.ParseAddrPort(m.Addr)
		state, known := membership.ParseState(m.State)
		services := membership.Services(m.Services)
		if err != nil || !known || m.Name == "" || !services.Valid() || !(m.Weight >= router.MinWeight && m.Weight <= router.MaxWeight) {
			return fmt.Errorf("node: member %s tells nonsense about member %.128q", e.Node, m.Name)
		}
		members[m.Name] = membership.Member{Name: m.Name, Addr: addr, Zone: m.Zone, Weight: m.Weight, State: state, Boot: m.Boot, Services: services}
	}
	s := &membership.Snapshot{Members: make([]membership.Member, 0, len(members))}
	for _, m := range members {
		s.Members = append(s.Members, m)
	}
	slices.SortFunc(s.Members, func(a, b membership.Member) int { return strings.Compare(a.Name, b.Name) })
	before := r.view.Load()
	r.departed.note(before.members, s)
	old.joined = true
	r.replaceLocked(&old, s, r.peersOf(s, before))
	now := r.view.Load().table.Fingerprint().String()
	if e.All || now == e.Fingerprint { // who has told of all members can tell no more
		return nil
	}
	return fmt.Errorf("node: member %s has the table %s; what it tells makes %s", e.Node, e.Fingerprint, now)
}

// attempt makes a call as a member would, but does not wait if no owner can be reached. beyond then
// says that the call was not sent, and that a member may still carry it.
func (n *Node) attempt(ctx context.Context, call *rpc.Call) (beyond bool, err error) {
	if !n.calling.calls.enter() {
		return false, n.notRunning()
	}
	defer n.calling.calls.leave()
	cc := clientCall{calling: n.calling, call: call, stats: n.methods.ofSpec(call.Spec)}
	if err := cc.run(ctx); err != nil {
		return cc.beyond, err
	}
	return false, nil
}

// follow tells n what home says of the members until the stream ends. It returns nil if the home
// leaves.
func follow(ctx context.Context, home rpc.StreamCaller, n *Node) error {
	s, err := Watch.Open(ctx, home)
	if err != nil {
		return err
	}
	defer s.Close()
	for {
		e, err := s.Recv()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := n.learn(e); err != nil {
			return err
		}
	}
}
