package caller

import (
	"context"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/server"
	"github.com/meshnode/meshnode/node/internal/stats"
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
		factor = cc.caller.cfg.Calls.Spill
	}
	return max(factor, 0)
}

// spilled makes one attempt at a next owner if the first owner has more calls than the call's
// policy allows. did reports whether that settled the call. If not, the owner must be asked after
// all.
func (cc *clientCall) spilled(ctx context.Context, v *routing.View, partition uint32, owner *routing.Peer) (f outcome, did bool, err error) {
	factor := cc.spillFactor()
	if factor == 0 {
		return 0, false, nil
	}
	place := v.Of(cc.call.Spec.ServiceID())
	names := place.Owners(partition, routing.MaxOwners)
	set := &balance.Set{Of: place.Set, Nodes: make([]*balance.Node, 0, routing.MaxOwners)}
	for _, name := range names {
		if p := v.Peers[name]; p != nil {
			set.Nodes = append(set.Nodes, p.Load)
		} else if name == cc.caller.cfg.Name {
			set.Nodes = append(set.Nodes, cc.caller.router.Self)
		}
	}
	if len(set.Nodes) != len(names) || set.Nodes[0] != owner.Load {
		return 0, false, nil
	}
	bounded := balance.Bounded{Factor: factor}
	cc.caller.wantLoads(bounded)
	at := bounded.Pick(set, 0, 0)
	if at == 0 {
		return 0, false, nil
	}
	if err := cc.spillTo(ctx, v, partition, at); err != errNowhere {
		return done, true, err
	}
	cc.lost = rpcwire.NotLost // however that attempt ended, the owner was not asked
	return 0, false, nil
}

// spillTo makes one attempt at a next owner, because the first one has more than its share.
// errNowhere means that the next owner did not serve the call.
func (cc *clientCall) spillTo(ctx context.Context, v *routing.View, partition uint32, at int) error {
	place := v.Of(cc.call.Spec.ServiceID())
	names := place.Owners(partition, at+1)
	if len(names) <= at {
		return errNowhere
	}
	name := names[at]
	cc.caller.stats.Add(stats.Spills)
	if name == cc.caller.cfg.Name {
		if !cc.caller.server.MaySpill(cc.call.Spec.Name()) {
			return errNowhere
		}
		cc.caller.stats.Add(stats.SpillsServed)
		cc.caller.router.Self.Begin()
		defer cc.caller.router.Self.Done()
		o, err := cc.local(ctx, server.Key{Keyed: true, Partition: partition, Takeover: wire.Spilled})
		if o == unsent {
			return errNowhere
		}
		return err
	}
	p := v.Peers[name]
	if p == nil {
		return errNowhere
	}
	f, _, err := cc.send(ctx, attempt{
		name: name, peer: p, partition: int64(partition),
		fingerprint: uint64(place.Table.Fingerprint()), takeover: wire.ForSpill, hasty: true,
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
