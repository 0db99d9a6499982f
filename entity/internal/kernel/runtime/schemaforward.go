package runtime

import (
	"cmp"
	"maps"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/mailbox"
	"github.com/meshnode/meshnode/entity/internal/kernel/schemaforward"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// readerWait is how long a call looks for a reader. A new member can write a state before gossip announces it here.
	readerWait = 2 * time.Second
	// maxLostReaders keeps a call that crashes its readers from crashing all of them.
	maxLostReaders = 2
)

// schemas returns those of the kinds that the host can serve as a reader.
func (h *Host) schemas() schemaforward.Schemas {
	known := schemaforward.Schemas{}
	for _, kind := range h.byName.Range {
		if k := kind.(*Kind); k.cfg.Durable && h.env.Storage.Refusal(k.cfg.Name) == "" {
			known[k.cfg.Name] = k.declared.Load().Schema
		}
	}
	return known
}

// servesAsReader reports whether this node serves the call as a reader.
func (c *call) servesAsReader() bool { return inbound.Of(c.Info).SchemaForwarded() }

// readerNeeded returns what another member needs to serve the run's call, or nil if this node serves it. It also returns
// nil once the call has found no reader: the run then fails if it cannot read a state, or would migrate one.
func (r *Run) readerNeeded() *schemaforward.Needs {
	c := r.call
	if !c.kind.cfg.Durable || c.ForwardAttempted || c.method.NeverForwarded {
		return nil
	}
	var newer, held bool
	r.eachSchema(func(k *Kind, schema uint32) {
		known := k.declared.Load().Schema
		newer = newer || known != 0 && schema > known
		held = held || schema < known && k.RolloutForbids(known)
	})
	if !newer && (!held || c.servesAsReader()) {
		return nil
	}

	needed := &schemaforward.Needs{AtLeast: schemaforward.Schemas{c.kind.cfg.Name: 1}, AtMost: schemaforward.Schemas{}} // a reader must serve the called kind
	r.eachSchema(func(k *Kind, schema uint32) {
		known := k.declared.Load().Schema
		if known == 0 {
			return
		}
		needed.AtLeast[k.cfg.Name] = max(needed.AtLeast[k.cfg.Name], schema, 1)
		if limit := k.schemaLimit(known); limit != 0 && !newer {
			needed.AtMost[k.cfg.Name] = limit
		}
	})
	if newer || c.kind.host.forwarder.HasReader(*needed) {
		return needed
	}
	return nil
}

// eachSchema visits the stored schemas of the run's entity and its participants. That of a new entity is 0.
func (r *Run) eachSchema(visit func(k *Kind, schema uint32)) {
	visit(r.call.kind, r.input.Schema)
	if r.txn != nil {
		for _, id := range r.txn.participants {
			visit(r.call.kind.host.KindOf(id.Kind), r.txn.Schema(id))
		}
	}
}

// forwardInOrder is forward for a call that holds the turn, which it releases. It waits for the entity's earlier one-way
// calls, because their senders do not.
func (c *call) forwardInOrder(needed *schemaforward.Needs) (*backend.Outcome, error) {
	queue, release := c.kind.host.forwarder.Queue(c.entityID())
	defer release()
	ticket := &mailbox.Ticket{Call: c, Method: c.Info.Method}
	queued, err := queue.Enter(ticket, c.kind.cfg.MaxQueued)
	defer queue.Leave(ticket)
	c.ForwardAttempted = true
	c.closeEntity()
	c.entity = nil
	c.finishStream = nil
	c.Ticket = mailbox.Ticket{}
	c.run = new(Run)
	c.reportOrdered()
	if queued {
		err = queue.Wait(ticket)
	}
	if err != nil {
		return nil, err
	} else if !c.machine.oneWay {
		queue.Release(ticket)
	}
	return c.forward(needed)
}

// forward returns the call's outcome at a reader, or nil if there is no reader.
func (c *call) forward(needed *schemaforward.Needs) (*backend.Outcome, error) {
	if c.servesAsReader() {
		return nil, (&Run{call: c}).Refuse(rpc.Errorf(rpc.Unavailable, "%s has a newer schema than node %s knows", c, c.kind.node.Name()))
	}
	req, err := c.forwardRequest()
	if err != nil {
		return nil, err
	}
	forwarder := c.kind.host.forwarder
	end := time.Now().Add(min(readerWait, TimeLeft(c)/2))
	lost := 0
	for maxAge := schemaforward.SurveyTTL; ; maxAge = schemaforward.RetryTTL {
		for _, reader := range forwarder.Readers(c.Key, *needed, maxAge) {
			if c.Receipt == nil && c.kind.takesIDs(c.method) {
				c.ID.Retry = c.machine.mayBeApplied()
				req.Metadata[callid.Metadata] = c.ID.String()
			}
			switch reply, err := forwarder.Send(c, reader, req); err {
			case nil:
				return c.forwardedOutcome(reply), nil
			case schemaforward.ErrRefused:
			case schemaforward.ErrLost:
				if !c.method.Query {
					c.machine.forwardLost()
				}
				if lost++; lost == maxLostReaders || c.Err() != nil {
					return nil, cmp.Or[error](c.Err(), rpc.Errorf(rpc.Unavailable, "%s: %s: %v", c, reader, err))
				}
			default:
				return nil, err
			}
		}
		if time.Until(end) < schemaforward.PollInterval || !pause.Sleep(c, schemaforward.PollInterval) {
			return nil, c.Err()
		}
	}
}

func (c *call) forwardRequest() (*schemaforward.Request, error) {
	req := &schemaforward.Request{Method: c.Info.Method, Key: c.Key, Body: c.Request, Metadata: map[string]string{}, Caller: c.Info.Caller, Peer: c.Info.Peer}
	maps.Copy(req.Metadata, c.Info.Metadata)
	if c.Receipt == nil {
		c.ensureID()
		return req, nil
	}
	var err error
	req.Body, err = c.storedRequest() // newer code may have sent it
	return req, err
}

func (c *call) forwardedOutcome(reply *schemaforward.Reply) *backend.Outcome {
	c.kind.stats.forwarded.Add(1)
	if err := reply.Answer.Err(); err != nil {
		return &backend.Outcome{Err: rpc.AsError(err)}
	}
	if reply.Consumed {
		committed := &backend.Pending{Done: make(chan struct{})}
		close(committed.Done)
		c.notifySuccessor(committed)
	}
	inbound.Of(c.Info).SetConsumed(reply.Consumed)
	return &backend.Outcome{Reply: reply.Answer.Body}
}

// forwardQuery is forward for a query.
func (c *call) forwardQuery(needed *schemaforward.Needs) (any, error) {
	c.ForwardAttempted = true
	switch out, err := c.forward(needed); {
	case err != nil:
		return nil, c.failure(err)
	case out == nil:
		return c.query()
	case out.Err != nil:
		return nil, out.Err
	default:
		return c.method.Spec.Reply().Decode(out.Reply)
	}
}
