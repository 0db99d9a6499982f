package pauses

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/runtime"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// evictionGrace is how long after a pause an in-memory kind keeps its idle entities, for their held messages.
const evictionGrace = time.Minute

// Kind applies the pauses to one kind on its host. It implements runtime.Holds.
type Kind struct {
	kind *runtime.Kind
	gate Gate
}

// Of returns the pauses of a kind.
func Of(k *runtime.Kind) *Kind { return &Kind{kind: k, gate: Gate{Store: k.Store()}} }

// CheckTurn fails if a pause keeps a call from running.
func (p *Kind) CheckTurn(t runtime.Turn) error {
	if p.kind.Durable() { // An in-memory kind must work while the store is down.
		if err := p.gate.Load(t.Context()); err != nil {
			return rpc.Errorf(rpc.Unavailable, "%s: %v", t, err)
		}
	}
	if name := p.kind.Name(); p.gate.Holds(name) {
		if t.IsDelivery() || p.gate.RefusesCalls(name) && !t.IsOperatorMethod() {
			return t.Shed(Refusal(name))
		}
	}
	for _, id := range t.Participants() {
		if p.gate.RefusesCalls(id.Kind) {
			return t.Shed(Refusal(id.Kind))
		}
	}
	return nil
}

// HoldsTimer is Gate.HoldsTimer for a timer outside the store, which is overdue by late.
func (p *Kind) HoldsTimer(ctx context.Context, key string, late time.Duration) bool {
	s := p.gate.Store
	return s != nil && p.gate.HoldsTimer(ctx, store.EntityID{Kind: p.kind.Name(), Key: key}, s.Now().Add(-late), false)
}

// HoldsEviction reports whether an eviction could discard the target of a held message.
func (p *Kind) HoldsEviction() bool {
	return !p.kind.Durable() && p.gate.HeldWithin(p.kind.Name(), evictionGrace)
}

// Active reports whether an operator has paused the kind.
func (p *Kind) Active() bool { return p.gate.Holds(p.kind.Name()) }

// Total returns the length of all the kind's pauses so far.
func (p *Kind) Total() time.Duration { return p.gate.Total(p.kind.Name()) }

// Arrived returns the data time at which a call to a durable entity counts as received. For a message that a pause has
// held, that is when it was due.
func (p *Kind) Arrived(r *runtime.Run) time.Time {
	now := p.kind.Clock().Now()
	if receipt := r.Receipt(); receipt != nil && p.gate.WasHeld(p.kind.Name(), receipt.Due) {
		return now.Add(min(receipt.Due.Sub(p.gate.Store.Now()), 0))
	}
	return now
}
