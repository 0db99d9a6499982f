package node

import (
	"context"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/rpc"
)

// spillFactor returns how many times its share of this node's calls the owner of a key may have
// before the next owner gets a call. 0 means that the owner gets every call.
func (cc *clientCall) spillFactor() float64 {
	if cc.call.OwnerOnly || !cc.call.Spec.Idempotent() {
		return 0
	}
	if cc.call.Dest.Policy == rpc.Bounded {
		return balance.DefaultFactor
	}
	factor := cc.call.Spec.Policy().Spill
	if factor == 0 {
		factor = cc.calling.cfg.Calls.Spill
	}
	return max(factor, 0)
}

// spilled makes one attempt at a next owner if the first owner has more calls than the call's
// policy allows. did reports whether that settled the call. If not, the owner must be asked after
// all.
func (cc *clientCall) spilled(ctx context.Context, v *view, partition uint32, owner *peer) (f outcome, did bool, err error) {
	factor := cc.spillFactor()
	if factor == 0 {
		return 0, false, nil
	}
	place := v.of(cc.call.Spec.Internal.ServiceID)
	names := place.ownersOf(partition, maxOwners)
	set := &balance.Set{Of: place.set, Nodes: make([]*balance.Node, 0, maxOwners)}
	for _, name := range names {
		if p := v.peers[name]; p != nil {
			set.Nodes = append(set.Nodes, p.load)
		} else if name == cc.calling.cfg.Name {
			set.Nodes = append(set.Nodes, cc.calling.routing.self)
		}
	}
	if len(set.Nodes) != len(names) || set.Nodes[0] != owner.load {
		return 0, false, nil
	}
	bounded := balance.Bounded{Factor: factor}
	cc.calling.wantLoads(bounded)
	at := bounded.Pick(set, 0, 0)
	if at == 0 {
		return 0, false, nil
	}
	if err := cc.spillTo(ctx, v, partition, at); err != errNowhere {
		return done, true, err
	}
	cc.lost = notLost // however that attempt ended, the owner was not asked
	return 0, false, nil
}

// spillTo makes one attempt at a next owner, because the first one has more than its share.
// errNowhere means that the next owner did not serve the call.
func (cc *clientCall) spillTo(ctx context.Context, v *view, partition uint32, at int) error {
	place := v.of(cc.call.Spec.Internal.ServiceID)
	names := place.ownersOf(partition, at+1)
	if len(names) <= at {
		return errNowhere
	}
	name := names[at]
	cc.calling.stats.add(Spills)
	if name == cc.calling.cfg.Name {
		h := cc.calling.serving.handlers.find(cc.call.Spec.Name())
		if h == nil || !cc.calling.serving.letsSpill(h.Spec) {
			return errNowhere
		}
		cc.calling.stats.add(SpillsServed)
		cc.calling.routing.self.Begin()
		defer cc.calling.routing.self.Done()
		o, err := cc.local(ctx, info{keyed: true, partition: partition, takeover: mesh.Spilled})
		if o == unsent {
			return errNowhere
		}
		return err
	}
	p := v.peers[name]
	if p == nil {
		return errNowhere
	}
	f, _, err := cc.send(ctx, attempt{
		name: name, peer: p, partition: int64(partition),
		fingerprint: uint64(place.table.Fingerprint()), takeover: mesh.ForSpill, hasty: true,
	})
	if f != done {
		return errNowhere
	}
	return err
}

// checkPolicy refuses a policy that keyed calls do not support.
func checkPolicy(call *rpc.Call) error {
	if p := call.Dest.Policy; p != "" && p != rpc.Bounded {
		return rpc.Errorf(rpc.InvalidArgument, "no policy for calls with a key is called %q; there is %q", p, rpc.Bounded)
	}
	return nil
}
