package runtime

import (
	"context"

	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/relay"
	"github.com/meshnode/meshnode/rpc"
)

// query runs the handler on the last committed state. It has no effects, so it needs no machine.
func (c *call) query() (reply any, err error) {
	if c.machine.explicit {
		return nil, visibility.Errorf(rpc.InvalidArgument, "%s is a query, so it takes no idempotency key", c.Info.Method)
	}
	if !c.RelayAttempted {
		c.kind.stats.queries.Add(1)
	}
	r := c.run
	c.machine = machine{}
	watch := c.kind.evaluationOf(c.Info)
	var needed *relay.Needs
	use := func(s backend.Snapshot, t *transaction) {
		if r.call != nil { // a commit has overtaken the previous run
			r = new(Run)
		}
		r.call = c
		r.input = s
		r.txn = t
		switch needed = r.readerNeeded(); {
		case needed != nil && watch != nil:
			watch.last.Store(nil)
		case needed != nil:
		case watch != nil:
			err = r.invokeFor(watch)
		case c.kind.runsTwice():
			r = r.twice(func(r *Run) bool {
				err = r.invoke()
				return err == nil
			})
		default:
			err = r.invoke()
		}
	}
	var failure error
	if c.borrows() {
		failure = c.readWithParticipants(use)
	} else {
		_, watched := c.Info.Metadata[evaluationKey] // A cached read could take a viewer back in time.
		failure = c.kind.backend.Read(&c.Call, c.method.CachedRead && !watched, func(s backend.Snapshot) { use(s, nil) })
	}
	switch {
	case failure != nil:
		return nil, c.failure(failure)
	case needed != nil:
		return c.relayQuery(needed)
	case err != nil && c.Err() == context.Canceled && !c.kind.Owns(c.Info.Partition): // a handoff has interrupted it
		return nil, c.kind.redirect(&c.Call)
	case err == nil && r.effectInQuery:
		return nil, r.errQuery()
	}
	return r.reply, err
}
