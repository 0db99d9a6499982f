package runtime

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend/memory"
	"github.com/meshnode/meshnode/internal/entities/messages/pauses"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// evictionGrace is how long after a pause an in-memory kind keeps its idle entities, for their held messages.
const evictionGrace = time.Minute

func (h *Host) pauses() pauses.Gate { return pauses.Gate{Store: h.store} }

// checkPause fails if a pause keeps the call from running. Call it with the turn, so that it also stops queued calls,
// and a retry still gets its stored outcome.
func (c *call) checkPause() error {
	k := c.kind
	gate := k.host.pauses()
	if k.cfg.Durable { // An in-memory kind must work while the store is down.
		if err := gate.Load(c); err != nil {
			return rpc.Errorf(rpc.Unavailable, "%s: %v", c, err)
		}
	}
	if name := k.cfg.Name; gate.Holds(name) {
		isDelivery := c.Info.Metadata[messages.ReceiptKey] != "" || memory.TickID(c.Info) != ""
		if isDelivery || gate.RefusesCalls(name) && !c.isOperatorMethod() {
			c.markShed()
			return pauses.Refusal(name)
		}
	}
	if c.run.txn != nil {
		for _, p := range c.run.txn.participants {
			if gate.RefusesCalls(p.Kind) {
				c.markShed()
				return pauses.Refusal(p.Kind)
			}
		}
	}
	return nil
}

// isOperatorMethod reports whether the method is built in, and only for admins.
func (c *call) isOperatorMethod() bool {
	isCalled := func(m entityrpc.Method) bool { return c.kind.cfg.Name+"."+m.Name == c.Info.Method }
	return c.method.Spec.Role() == rpc.RoleAdmin && !slices.ContainsFunc(c.kind.declared.Load().Methods, isCalled)
}

// IsPaused reports whether an operator has paused the kind.
func (k *Kind) IsPaused() bool { return k.host.pauses().Holds(k.cfg.Name) }

// PausedFor returns the length of all the kind's pauses so far.
func (k *Kind) PausedFor() time.Duration { return k.host.pauses().Total(k.cfg.Name) }

// HoldsTimer is pauses.Gate.HoldsTimer for a timer outside the store, which is overdue by late.
func (k *Kind) HoldsTimer(ctx context.Context, key string, late time.Duration) bool {
	s := k.host.store
	return s != nil && k.host.pauses().HoldsTimer(ctx, store.EntityID{Kind: k.cfg.Name, Key: key}, s.Now().Add(-late), false)
}

// Arrived returns the data time at which a call to a durable entity counts as received. For a message that a pause has
// held, that is when it was due.
func (r *Run) Arrived() time.Time {
	c := r.call
	h := c.kind.host
	if c.Receipt != nil && h.pauses().WasHeld(c.kind.cfg.Name, c.Receipt.Due) {
		return c.kind.Clock().Now().Add(min(c.Receipt.Due.Sub(h.store.Now()), 0))
	}
	return c.kind.Clock().Now()
}
