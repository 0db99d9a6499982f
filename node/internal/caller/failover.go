package caller

import (
	"context"
	"slices"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/server"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// mayFailOver reports whether other owners may be asked for this call.
func (cc *clientCall) mayFailOver(v *routing.View) bool {
	return !cc.call.OwnerOnly && cc.caller.cfg.ProbeTimeout > 0 && v.Of(cc.call.Spec.ServiceID()).Table.Len() > 1
}

// pastOwner makes one attempt at a next owner, which may take over from the owners before it.
func (cc *clientCall) pastOwner(ctx context.Context, v *routing.View, partition uint32) (outcome, string, error) {
	place := v.Of(cc.call.Spec.ServiceID())
	owners, past := place.Owners(partition, routing.MaxOwners), cc.route.past
	if past >= len(owners) {
		return unsent, "", rpc.Errorf(rpc.Unavailable, "no owner of the key could be reached")
	}
	before, name := owners[:past], owners[past]
	if name == cc.caller.cfg.Name {
		return cc.takeover(ctx, v, partition, before)
	}
	p := v.Peers[name]
	if p == nil {
		return unsent, "", rpc.Errorf(rpc.Unavailable, "owner %s is no live member", name)
	}
	f, owner, err := cc.send(ctx, attempt{
		name: name, peer: p, partition: int64(partition), hops: cc.route.hops,
		fingerprint: uint64(place.Table.Fingerprint()), takeover: wire.ForFailover, hasty: true,
	})
	// The node that was asked may have relayed the call to another one.
	if by := slices.Index(before, cc.call.Peer); by >= 0 && f == done {
		before = before[:by]
	}
	switch cc.served {
	case wire.ServedByFallback:
		cc.caller.stats.Add(stats.Failovers)
		cc.caller.router.MarkDown(v, before)
	case wire.Relayed:
		cc.caller.stats.Add(stats.RelayedCalls)
		cc.caller.router.MarkUnreachable(v, owners[0])
	}
	return f, owner, err
}

// takeover serves a call on this node in a takeover from owners that it could not reach. This node
// may itself be the one that is cut off, so its own finding is not enough. Another owner is asked
// first. If that one finds the owners gone as well, it passes the call back to this node. The
// confirmation is remembered for a while.
func (cc *clientCall) takeover(ctx context.Context, v *routing.View, partition uint32, before []string) (outcome, string, error) {
	now := cc.caller.router.Now()
	bounded, cancel := context.WithDeadline(ctx, cc.due)
	defer cancel()
	for _, name := range before {
		p := v.Peers[name]
		if p == nil {
			continue // the whole cluster agrees that it is gone
		}
		alive, err := cc.caller.router.Probe(bounded, p)
		switch {
		case bounded.Err() != nil:
			return done, "", cc.ended(bounded)
		case err != nil:
			return done, "", cc.stopped()
		case alive:
			p.MarkUp()
			return unsent, "", rpc.Errorf(rpc.Unavailable, "owner %s could not be reached a moment ago", name)
		case !p.ConfirmedDown(now):
			cc.lost = rpcwire.NoConnection
			return unsent, "", rpc.Errorf(rpc.Unavailable, "nobody else has confirmed that owner %s is gone: %v", name, cc.last)
		}
	}
	if !cc.caller.server.MayTakeOver(cc.call.Spec.ServiceID()) {
		return unsent, "", rpc.Errorf(rpc.Unavailable, "%s", server.NoTakeover(before[0]))
	}
	cc.caller.stats.Add(stats.Failovers)
	cc.caller.stats.Add(stats.FailoversServed)
	f, err := cc.local(ctx, server.Key{Keyed: true, Partition: partition, Takeover: wire.ServedByFallback})
	return f, "", err
}
