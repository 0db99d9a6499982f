package planner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// Exchange merges the sender's records. If the request has Fetch, the reply has the records that it lacks.
var Exchange = rpc.NewMethod[Records, Records]("mesh.ExchangePlacement", rpc.MethodTimeout(callTimeout), rpc.Requires(rpc.RoleAdmin))

type Records struct {
	Records []placement.Record `json:"records,omitempty"`
	Fetch   bool               `json:"fetch,omitempty"`
	Have    []uint64           `json:"have,omitempty"` // placement.Set.Hashes of the sender
}

const (
	// announcers is how many members gossip the digest of their records. If all did, each change would cost
	// as much gossip as a restart of the whole cluster.
	announcers = 3
	// syncDelay is the time between two exchanges.
	syncDelay = 250 * time.Millisecond
)

// publish sends new records to all members at once, so that their tables differ for only a moment. Sync
// repairs what is lost.
func (p *Planner) publish(ctx context.Context, list []placement.Record) error {
	err := p.merge(list)
	if err == nil && len(list) > 0 {
		_, _ = Exchange.Gather(ctx, outbound.PlusLatency(p.Caller), &Records{Records: list}, rpc.Timeout(callTimeout/2))
	}
	return err
}

func (p *Planner) merge(list []placement.Record) error {
	if len(list) == 0 {
		return nil
	}
	if err := p.Router.MergeRecords(list); err != nil {
		p.Stats.Add(stats.PlacementErrors)
		p.Log.Warn().Err(err).Msg("rejected an invalid plan or rollout")
		return rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	p.applyBlocks()
	p.save()
	return nil
}

func (p *Planner) serveExchange(_ context.Context, req *Records) (*Records, error) {
	if err := p.merge(req.Records); err != nil || !req.Fetch {
		return &Records{}, err
	}
	own := p.Router.View().Records
	return &Records{Records: own.Except(req.Have), Have: own.Hashes()}, nil
}

// exchangeWith leaves this node and a peer with the newest records of both.
func (p *Planner) exchangeWith(ctx context.Context, peer string) error {
	theirs, err := Exchange.Call(ctx, p.Caller, &Records{Fetch: true, Have: p.Router.View().Records.Hashes()}, rpc.Peer(peer))
	if err != nil {
		return err
	}
	err = p.merge(theirs.Records)
	if newer := p.Router.View().Records.Except(theirs.Have); err == nil && len(newer) > 0 {
		_, err = Exchange.Call(ctx, p.Caller, &Records{Records: newer}, rpc.Peer(peer))
	}
	return err
}

// compare reports whether this node is an announcer: one of the first joined members by name. If another
// member announces other records, it also returns the peer for the given attempt at an exchange. Every second
// attempt is at any member, in case this node cannot reach the announcers. With insist, there is a peer even if
// none differs.
func compare(v *routing.View, attempt int, insist bool) (announces bool, peer string) {
	var differing, joined []string
	if !insist && v.Records.Digest() == 0 && !slices.ContainsFunc(v.Members.Members, func(m member.Info) bool { return m.Placement.Digest != 0 }) {
		return false, ""
	}
	rank := 0
	for _, m := range v.Members.Members {
		if m.State == membership.StateJoining {
			continue
		}
		if rank++; m.Name == v.Members.Self {
			announces = rank <= announcers
			continue
		}
		joined = append(joined, m.Name)
		if (rank <= announcers || m.Placement.Digest != 0) && m.Placement.Digest != v.Records.Digest() {
			differing = append(differing, m.Name)
		}
	}
	switch {
	case len(joined) == 0 || len(differing) == 0 && !insist:
		return announces, ""
	case len(differing) == 0:
		return announces, joined[attempt%len(joined)]
	case attempt%2 == 0:
		return announces, differing[attempt/2%len(differing)]
	case len(joined) > announcers:
		joined = joined[announcers:]
	}
	next, _ := slices.BinarySearch(joined, v.Members.Self)
	return announces, joined[(next+attempt/2)%len(joined)]
}

// Sync exchanges records until ctx is done, whenever this node's differ from an announcer's. So the newest
// ones reach the announcers, and through them every member. While they agree, nothing is sent.
func (p *Planner) Sync(ctx context.Context) {
	var announced uint64
	for attempt := 0; ctx.Err() == nil; {
		v := p.Router.View()
		announces, peer := compare(v, attempt, false)
		digest := v.Records.Digest()
		if !announces {
			digest = 0
		}
		if digest != announced {
			announced = digest
			_ = p.Router.Cluster().UpdateMeta(func(m *member.Meta) { m.Placement.Digest = digest }) // fails only after a leave
		}
		if peer != "" {
			if err := p.exchangeWith(ctx, peer); err != nil {
				p.Log.Debug().Str("member", peer).Err(err).Msg("failed to exchange plans and rollouts")
			}
			attempt++
			pause.For(ctx, syncDelay*time.Duration(min(attempt, 4)))
			continue
		}
		attempt = 0
		select {
		case <-v.Changed:
		case <-ctx.Done():
		}
	}
}

// Fetch returns when a joining node has the records of a joined member, or there are none to get.
func (p *Planner) Fetch(ctx context.Context) error {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		var err error
		if _, peer := compare(p.Router.View(), attempt, attempt > 0); peer != "" { // the records outlive their announcers
			err = p.exchangeWith(ctx, peer)
		}
		if err == nil {
			p.fetchErr.Store(nil)
			return nil
		}
		p.fetchErr.Store(&err)
		pause.For(ctx, syncDelay)
	}
	return ctx.Err()
}

// WhyWaiting returns why Fetch has not succeeded yet, or "".
func (p *Planner) WhyWaiting() string {
	if err := p.fetchErr.Load(); err != nil {
		return fmt.Sprintf("it is fetching the cluster's plans and rollouts: %v", *err)
	}
	return ""
}
