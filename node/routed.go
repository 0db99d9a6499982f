package node

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// routedDialProbes is the dial timeout of awaitRouted, in multiples of Limits.ProbeTimeout. It
// allows for a TLS handshake on a busy machine.
const routedDialProbes = 10

// awaitRouted waits until this node's neighbors route to it. Each member batches membership changes
// before it applies them, so this node can be ready before they know of it. Failures are ignored,
// because gossip reaches those members later.
func (r *routing) awaitRouted(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, memberWait)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	dialing, stop := context.WithTimeout(ctx, routedDialProbes*max(r.cfg.Limits.ProbeTimeout, defaultProbeTimeout(r.cfg.Profile)))
	defer stop()
	var all sync.WaitGroup
	for _, m := range r.cluster.Load().Neighbors() {
		all.Go(func() {
			conn, err := r.endpoint.Dial(dialing, m.Addr.String(), m.Name)
			if err == nil {
				defer conn.Close()
				_, err = r.callReach(ctx, conn, &ReachRequest{Node: r.cfg.Name, Boot: r.boot, Routed: true})
			}
			if err != nil {
				r.log.Debug().Str("member", m.Name).Err(err).Msg("a member has not confirmed that it routes to this node")
			}
		})
	}
	all.Wait()
}

// awaitRoute is the receiving side of awaitRouted. It waits until the view shows that the process
// has joined and, with TLS, has the result of its identity check.
func (r *routing) awaitRoute(ctx context.Context, name string, boot uint64) error {
	ctx, cancel := context.WithTimeout(ctx, memberWait)
	defer cancel()
	if r.waitView(ctx, func(v *view) bool {
		p := v.peers[name]
		return p != nil && p.boot == boot && p.state != membership.StateJoining && p.proof != unproven
	}) != nil {
		return rpc.Errorf(rpc.Unavailable, "node %s does not route to %s yet", r.cfg.Name, name)
	}
	return nil
}

// awaitSender lets a handler call back a node that gossip has not announced here yet. It returns
// the member with this name, or nil after memberWait. If name is not the sender of the call that
// ctx belongs to, it returns nil at once.
func (cc *clientCall) awaitSender(ctx context.Context, name string) (p *peer) {
	if served, ok := rpc.InfoFrom(ctx); !ok || name == "" || served.Peer != name {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, earlier(cc.due, time.Now().Add(memberWait)))
	defer cancel()
	_ = cc.calling.routing.waitView(ctx, func(v *view) bool { // p stays nil on a timeout
		p = v.peers[name]
		return p != nil
	})
	return p
}
