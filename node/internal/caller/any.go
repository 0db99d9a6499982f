package caller

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/server"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// toAny carries a call to any node that serves the method, this one included. While none can be
// reached it waits, as keyed calls do.
func (cc *clientCall) toAny(ctx context.Context) error {
	for {
		v := cc.caller.router.View()
		f, err := cc.toSome(ctx, v)
		if f == done {
			return err
		}
		cc.last = err
		if cc.isHedge {
			return errNowhere
		}
		if err := cc.pause(ctx, v); err != nil {
			return err
		}
	}
}

// toSome sends a call to the node that the policy picks. If that node did not execute the call, or
// the call may be repeated, it goes on to the policy's next pick among the rest. The fate is done,
// or unsent if a later try may succeed.
func (cc *clientCall) toSome(ctx context.Context, v *routing.View) (outcome, error) {
	set, balancer, err := cc.caller.candidates(v, cc.call.Dest.Policy, cc.call.Spec)
	if err != nil {
		return done, err
	}
	cc.caller.wantLoads(balancer)
	if cc.isHedge {
		set = cc.elsewhereOf(set)
	}
	var lacking, lost error // from nodes without the method, and from nodes that could not be asked
	for len(set.Nodes) > 0 {
		at := cc.caller.pick(v, set, balancer)
		f, err := cc.toPick(ctx, v, set.Nodes[at])
		switch f {
		case done:
			return done, err
		case missing:
			lacking = err
		case ambiguous:
			if _, err := cc.next(ctx, v, ambiguous, "", err); err != nil {
				return done, err
			}
			cc.last, lost = err, err
		default:
			cc.last, lost = err, err
		}
		set = set.Without(cc.caller.cfg.Zone, func(i int) bool { return i == at })
	}
	switch {
	case lost != nil:
		return unsent, lost
	case lacking != nil:
		return done, lacking
	}
	return unsent, rpc.Errorf(rpc.Unavailable, "no member serves yet: node %s: %s", cc.caller.cfg.Name, cc.caller.router.WhyNotReady(v))
}

// toPick makes one attempt at the node that was picked.
func (cc *clientCall) toPick(ctx context.Context, v *routing.View, node *balance.Node) (outcome, error) {
	if cc.hedge != nil {
		cc.hedge.note(node.Name)
	}
	if node.Name == cc.caller.cfg.Name {
		return cc.toSelf(ctx, node)
	}
	p := v.Peers[node.Name]
	if p == nil {
		return unsent, rpc.Errorf(rpc.Unavailable, "%s is no live member", node.Name)
	}
	f, _, err := cc.send(ctx, attempt{name: node.Name, peer: p, partition: wire.NoPartition})
	return f, err
}

// toSelf serves a call to rpc.Any on this node.
func (cc *clientCall) toSelf(ctx context.Context, node *balance.Node) (outcome, error) {
	node.Begin()
	start := cc.caller.router.Now()
	f, err := cc.local(ctx, server.Key{})
	now := cc.caller.router.Now()
	node.End(now, now-start, isFailure(err))
	return f, err
}

// elsewhereOf returns set without the nodes that the first attempt was sent to.
func (cc *clientCall) elsewhereOf(set *balance.Set) *balance.Set {
	tried := cc.hedge.tried()
	return set.Without(cc.caller.cfg.Zone, func(i int) bool { return slices.Contains(tried, set.Nodes[i].Name) })
}

// candidates returns the nodes that may get a method's calls to rpc.Any, and the balancer that
// picks one. The set is empty while no member serves, unless this node can serve the method for
// itself.
func (c *Caller) candidates(v *routing.View, policy rpc.Policy, spec *rpc.Spec) (*balance.Set, balance.Balancer, error) {
	balancer, err := balance.ByName(string(policy))
	if err != nil || policy == rpc.Bounded {
		return nil, nil, rpc.Errorf(rpc.InvalidArgument, "no policy for calls to any node is called %q; there are %v", policy, rpc.Policies())
	}
	set := v.Of(spec.ServiceID()).Set
	if len(set.Nodes) == 0 {
		if err := v.CheckServed(spec.ServiceID()); err != nil {
			return nil, nil, err
		}
		if c.servesItself(spec) {
			set = balance.NewSet([]*balance.Node{c.router.Self}, c.cfg.Zone)
		}
	}
	return set, balancer, nil
}

// wantLoads turns on the counting of in-flight calls when the first balancer needs it. Other
// balancers and keyed calls do without, because counting costs time.
func (c *Caller) wantLoads(b balance.Balancer) {
	switch b.(type) {
	case balance.LeastLoaded, balance.ZoneFirst, balance.Bounded:
		if !c.loads.Load() {
			c.loads.Store(true)
		}
	}
}

// pick returns the index of the node that the balancer picks. It picks again if that node is
// ejected. If all nodes are ejected, the first pick stands.
func (c *Caller) pick(v *routing.View, set *balance.Set, b balance.Balancer) int {
	const tries = 4
	now := c.router.Now()
	out := func(i int) bool {
		p := v.Peers[set.Nodes[i].Name]
		return p != nil && p.Ejected(now)
	}
	first := b.Pick(set, c.turns.Add(1), now)
	for i, try := first, 0; try < tries; try++ {
		if !out(i) {
			return i
		}
		i = b.Pick(set, c.turns.Add(1), now)
	}
	for i := range set.Nodes {
		if !out(i) {
			return i
		}
	}
	return first
}

// isFailure reports whether an error means that the node is unwell. Other errors come from a node
// that did what it was asked to.
func isFailure(err error) bool {
	if err == nil {
		return false
	}
	code := rpc.CodeOf(err)
	return code == rpc.Unavailable || code == rpc.DeadlineExceeded
}

// recordOutcome records how an attempt at a peer went.
func (cc *clientCall) recordOutcome(t *attempt, start time.Duration, reply *mesh.Reply, err error) {
	now := cc.caller.router.Now()
	cc.endedAt = now
	code, keyed := rpc.OK, t.partition != wire.NoPartition
	if err != nil {
		code = rpc.Unavailable
	} else if reply != nil {
		code = rpc.Code(reply.Code)
		if reply.Meta.Load > 0 {
			t.peer.Load.Report(now, reply.Meta.Load)
		}
	}
	failed := code == rpc.Unavailable || code == rpc.DeadlineExceeded
	switch {
	case !t.counted:
	case keyed: // the time that its own keys cost says little about a node
		t.peer.Load.Done()
	default:
		t.peer.Load.End(now, now-start, failed)
	}
	cc.caller.router.RecordAttempt(t.peer, code, failed, now, now-start)
}

// servesItself reports whether this node serves its own calls to rpc.Any while no member does,
// which happens while it joins or leaves. The built-in methods are the same on all nodes.
func (c *Caller) servesItself(spec *rpc.Spec) bool {
	if c.server == nil {
		return false
	}
	return spec.Service() == routing.MeshName || c.router.CanServe(spec.Service()) && c.server.Spec(spec.Name()) != nil
}
