package node

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/rpc"
)

// toAny carries a call to any node that serves the method, this one included. While none can be
// reached it waits, as keyed calls do.
func (cc *clientCall) toAny(ctx context.Context) error {
	for {
		v := cc.calling.routing.view.Load()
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
func (cc *clientCall) toSome(ctx context.Context, v *view) (outcome, error) {
	set, balancer, err := cc.calling.candidates(v, cc.call.Dest.Policy, cc.call.Spec)
	if err != nil {
		return done, err
	}
	cc.calling.wantLoads(balancer)
	if cc.isHedge {
		set = cc.elsewhereOf(set)
	}
	var lacking, lost error // from nodes without the method, and from nodes that could not be asked
	for len(set.Nodes) > 0 {
		at := cc.calling.pick(v, set, balancer)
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
		set = set.Without(cc.calling.cfg.Zone, func(i int) bool { return i == at })
	}
	switch {
	case lost != nil:
		return unsent, lost
	case lacking != nil:
		return done, lacking
	}
	return unsent, rpc.Errorf(rpc.Unavailable, "no member serves yet: node %s: %s", cc.calling.cfg.Name, cc.calling.routing.why(v))
}

// toPick makes one attempt at the node that was picked.
func (cc *clientCall) toPick(ctx context.Context, v *view, node *balance.Node) (outcome, error) {
	if cc.hedge != nil {
		cc.hedge.note(node.Name)
	}
	if node.Name == cc.calling.cfg.Name {
		return cc.toSelf(ctx, node)
	}
	p := v.peers[node.Name]
	if p == nil {
		return unsent, rpc.Errorf(rpc.Unavailable, "%s is no live member", node.Name)
	}
	f, _, err := cc.send(ctx, attempt{name: node.Name, peer: p, partition: mesh.NoPartition})
	return f, err
}

// toSelf serves a call to rpc.Any on this node.
func (cc *clientCall) toSelf(ctx context.Context, node *balance.Node) (outcome, error) {
	node.Begin()
	start := cc.calling.since()
	f, err := cc.local(ctx, info{})
	now := cc.calling.since()
	node.End(now, now-start, isFailure(err))
	return f, err
}

// elsewhereOf returns set without the nodes that the first attempt was sent to.
func (cc *clientCall) elsewhereOf(set *balance.Set) *balance.Set {
	tried := cc.hedge.tried()
	return set.Without(cc.calling.cfg.Zone, func(i int) bool { return slices.Contains(tried, set.Nodes[i].Name) })
}

// candidates returns the nodes that may get a method's calls to rpc.Any, and the balancer that
// picks one. The set is empty while no member serves, unless this node can serve the method for
// itself.
func (c *calling) candidates(v *view, policy rpc.Policy, spec *rpc.Spec) (*balance.Set, balance.Balancer, error) {
	balancer, err := balance.ByName(string(policy))
	if err != nil || policy == rpc.Bounded {
		return nil, nil, rpc.Errorf(rpc.InvalidArgument, "no policy for calls to any node is called %q; there are %v", policy, dispatch.Policies())
	}
	set := v.of(spec.Internal.ServiceID).set
	if len(set.Nodes) == 0 {
		if err := v.nobodyServes(spec.Internal.ServiceID); err != nil {
			return nil, nil, err
		}
		if c.serving.servesItself(spec.Name()) {
			set = balance.NewSet([]*balance.Node{c.routing.self}, c.cfg.Zone)
		}
	}
	return set, balancer, nil
}

// wantLoads turns on the counting of in-flight calls when the first balancer needs it. Other
// balancers and keyed calls do without, because counting costs time.
func (c *calling) wantLoads(b balance.Balancer) {
	switch b.(type) {
	case balance.LeastLoaded, balance.ZoneFirst, balance.Bounded:
		if !c.loads.Load() {
			c.loads.Store(true)
		}
	}
}

// pick returns the index of the node that the balancer picks. It picks again if that node is
// ejected. If all nodes are ejected, the first pick stands.
func (c *calling) pick(v *view, set *balance.Set, b balance.Balancer) int {
	const tries = 4
	now := c.since()
	out := func(i int) bool {
		p := v.peers[set.Nodes[i].Name]
		return p != nil && p.link.health.Ejected(now)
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

// setOf returns the load statistics of the members with these names.
func (r *routing) setOf(v *view, names []string) *balance.Set {
	nodes := make([]*balance.Node, 0, len(names))
	for _, name := range names {
		if name == r.cfg.Name {
			nodes = append(nodes, r.self)
		} else if p := v.peers[name]; p != nil {
			nodes = append(nodes, p.load)
		}
	}
	return balance.NewSet(nodes, r.cfg.Zone)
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
	now := cc.calling.since()
	cc.endedAt = now
	code, keyed := rpc.OK, t.partition != mesh.NoPartition
	if err != nil {
		code = rpc.Unavailable
	} else if reply != nil {
		code = rpc.Code(reply.Code)
		if reply.Meta.Load > 0 {
			t.peer.load.Report(now, reply.Meta.Load)
		}
	}
	t.peer.link.attempts.add(code)
	failed := code == rpc.Unavailable || code == rpc.DeadlineExceeded
	switch {
	case !t.counted:
	case keyed: // the time that its own keys cost says little about a node
		t.peer.load.Done()
	default:
		t.peer.load.End(now, now-start, failed)
	}
	if seen := t.peer.link.health; failed || seen.Failing() {
		cc.calling.routing.health.Record(seen, now, !failed, now-start)
	} else if sampled(now) {
		cc.calling.routing.health.RecordSample(seen, now, true, now-start, samples)
	}
}

// samples is how many successful calls one recorded call stands for.
const samples = 8

// sampled picks one of so many calls by low digits of the time, which are random enough.
func sampled(now time.Duration) bool { return now>>4%samples == 0 }
