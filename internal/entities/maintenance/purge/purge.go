// Package purge deletes an entity together with the records that outlive it: its stored replies, and the messages to
// it. It keeps their ids, so that no retry is applied twice. A purge is not atomic, and can be repeated.
package purge

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/messages/delivery"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// maxRounds limits how often a purge starts over because further messages have arrived.
const maxRounds = 5

// Purge describes the purge of one entity.
//
// Invariant: it erases nothing before Delete has succeeded once, so a refused deletion changes nothing.
type Purge struct {
	Entity    store.EntityID
	Store     *storeclient.Client // nil if the node has none
	Retention time.Duration       // of the ids of erased messages
	Delete    func(context.Context) error
}

// Preview counts what Run would erase.
func (p *Purge) Preview(ctx context.Context) (found entityrpc.Purged, err error) {
	if p.Store == nil {
		return found, nil
	}
	if err := p.eachMessage(ctx, &found, func(store.MessageID) error { return nil }); err != nil {
		return found, err
	}
	found.Replies, err = p.Store.CountReplies(ctx, p.isTarget)
	return found, err
}

// Run purges the entity. A message may recreate it before that message is erased, so Run deletes it until it finds none.
func (p *Purge) Run(ctx context.Context) (erased entityrpc.Purged, err error) {
	if p.Store == nil {
		return erased, p.Delete(ctx)
	}
	// The count comes first, because each call of Delete stores a reply too.
	if erased.Replies, err = p.Store.CountReplies(ctx, p.isTarget); err != nil {
		return erased, err
	}
	erase := func(id store.MessageID) error { return delivery.Erase(ctx, p.Store, id, p.Retention) }
	for round := range maxRounds {
		if err := p.Delete(ctx); err != nil {
			return erased, err
		}
		before := erased
		if err := p.eachMessage(ctx, &erased, erase); err != nil {
			return erased, err
		}
		// The first round proves nothing: a handler's message leaves no record once it is delivered.
		if round > 0 && erased == before {
			return erased, p.Store.EraseReplies(ctx, p.isTarget, func(int) error { return nil })
		}
	}
	return erased, rpc.Errorf(rpc.FailedPrecondition, "%s %.128q keeps getting messages; stop their senders", p.Entity.Kind, p.Entity.Key)
}

// eachMessage visits and counts the messages that are not erased. It omits timers, which a deletion removes.
func (p *Purge) eachMessage(ctx context.Context, counts *entityrpc.Purged, visit func(store.MessageID) error) error {
	query := store.MessageQuery{Target: &p.Entity, Limit: entityrpc.PageSize}
	for {
		page, err := p.Store.Messages(ctx, query)
		if err != nil {
			return err
		}
		for _, m := range page {
			query.After = m.Seq
			if m.Timer != "" || delivery.IsErased(&m) {
				continue
			}
			if err := visit(store.MessageID{Target: m.Target, ID: m.ID}); err != nil {
				return err
			}
			switch m.Status {
			case store.Pending:
				counts.Pending++
			case store.Done:
				counts.Done++
			case store.Dead:
				counts.Dead++
			}
		}
		if len(page) < query.Limit {
			return nil
		}
	}
}

func (p *Purge) isTarget(e store.EntityID) bool { return e == p.Entity }
