package node

import (
	"context"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/rpc"
)

// toOne carries a call to one node: to the owner of its key, or to the node that it names. Both
// wait and try again while the call is provably not executed.
func (cc *clientCall) toOne(ctx context.Context) error {
	keyed := cc.call.Dest.Kind == rpc.ToKey
	cc.route = route{repeats: cc.route.repeats}
	for try := 1; ; try++ {
		v := cc.calling.routing.view.Load()
		var o outcome
		var owner string
		var err error
		if keyed {
			o, owner, err = cc.toOwner(ctx, v)
		} else {
			o, err = cc.toNamed(ctx, v)
		}
		switch {
		case o == done:
			return err
		case o == missing:
			return cc.withServer(err)
		case o == unsent && !keyed && try >= peerTries:
			return rpc.Errorf(rpc.Unavailable, "%v", err)
		}
		cc.last = err
		do, err := cc.next(ctx, v, o, owner, err)
		if err != nil {
			return err
		}
		if do == awaitChange && cc.calling.outside && (cc.lost != notLost || !v.ready) {
			cc.beyond = true
			return rpc.Errorf(rpc.Unavailable, "%v", cc.last)
		}
		if do == awaitChange {
			if err := cc.pause(ctx, v); err != nil {
				return err
			}
		}
	}
}

// toOwner makes one attempt at an owner of the key: the one by v, the one that a peer named, or a
// next one while those before it cannot be reached. The string is the owner that the peer named.
func (cc *clientCall) toOwner(ctx context.Context, v *view) (outcome, string, error) {
	self, w := cc.calling.cfg.Name, &cc.route
	cc.lost, cc.served = notLost, mesh.ServedByOwner
	if !v.ready {
		if err := v.nobodyServes(cc.call.Spec.Internal.ServiceID); err != nil {
			return done, "", err
		}
		return unsent, "", rpc.Errorf(rpc.Unavailable, "node %s is not ready: %s", self, cc.calling.routing.why(v))
	}
	table := v.of(cc.call.Spec.Internal.ServiceID).table
	partition := table.Partition(cc.call.Dest.Key)
	owner := table.Owner(partition)
	if owner == self {
		key := info{keyed: true, partition: partition}
		again := cc.calling.serving.enterPartition(v, cc.call.Spec.Internal.ServiceID, &key)
		if again != nil && !cc.calling.serving.enterNested(ctx, cc.call.Spec.Internal.ServiceID, &key) {
			return cc.awaitPartition(ctx, v, again)
		}
		// This node's own table decides what it executes, whatever a peer believes.
		f, err := cc.local(ctx, key)
		return f, "", err
	}
	if key := (info{keyed: true, partition: partition}); cc.calling.serving.enterNested(ctx, cc.call.Spec.Internal.ServiceID, &key) {
		f, err := cc.local(ctx, key)
		return f, "", err
	}
	if w.hint != "" {
		owner = w.hint
	}
	p := v.peers[owner]
	if p == nil {
		if err := v.nobodyServes(cc.call.Spec.Internal.ServiceID); err != nil {
			return done, "", err
		}
		return unsent, "", rpc.Errorf(rpc.Unavailable, "no live node owns the key")
	}
	if w.past == 0 && w.hint == "" && p.link.avoid.Load() != 0 && p.link.passed(cc.calling.since()) && cc.mayFailOver(v) {
		w.next(event{outcome: bypassed})
	}
	if w.past > 0 {
		return cc.pastOwner(ctx, v, partition)
	}
	if w.hint == "" {
		if f, did, err := cc.spilled(ctx, v, partition, p); did {
			return f, "", err
		}
	}
	return cc.send(ctx, attempt{
		name: owner, peer: p, partition: int64(partition),
		fingerprint: uint64(table.Fingerprint()), hops: w.hops, hasty: cc.mayFailOver(v),
	})
}

// awaitPartition makes a call on this node wait until its partition is served.
func (cc *clientCall) awaitPartition(ctx context.Context, v *view, again <-chan struct{}) (outcome, string, error) {
	if !cc.waited {
		cc.waited = true
		cc.calling.stats.add(HeldCalls)
	}
	defer cc.waitEnds(cc.waits())
	ctx, cancel := context.WithDeadline(ctx, cc.due)
	defer cancel()
	if err := awaitPartition(ctx, v, again); err != nil {
		return done, "", cc.ended(ctx)
	}
	return unsent, "", rpc.Errorf(rpc.Unavailable, "the partition was held up")
}

// peerTries is how often a call to a named node is sent while it is provably not executed.
const peerTries = 4

// toNamed makes one attempt at the node that the call names.
func (cc *clientCall) toNamed(ctx context.Context, v *view) (outcome, error) {
	name := cc.call.Dest.Peer
	if name == cc.calling.cfg.Name {
		_, err := cc.local(ctx, info{})
		return done, err
	}
	p := v.peers[name]
	if p == nil {
		p = cc.awaitSender(ctx, name)
	}
	if p == nil {
		return done, rpc.Errorf(rpc.NotFound, "no live member is called %q", name)
	}
	o, _, err := cc.send(ctx, attempt{name: name, peer: p, partition: mesh.NoPartition})
	return o, err
}
