package planner

import (
	"context"

	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/traffic/placement"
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

// publish sends new records to all members at once, so that their tables differ for only a moment. Package
// antientropy repairs what is lost.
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

// Digest implements antientropy.Replica.
func (p *Planner) Digest() uint64 { return p.Router.View().Records.Digest() }

// ExchangeWith implements antientropy.Replica.
func (p *Planner) ExchangeWith(ctx context.Context, peer string) error {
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
