package mprpc

import (
	"context"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// The methods of the gateway itself. A client calls serveMethod to serve methods. It may then be
// notified with cancelMethod.
const (
	serveMethod  = "mesh.Serve"
	cancelMethod = "mesh.Cancel"
)

// program is what a client serves, with the calls that it has under way.
//
// Invariant: waiting has the calls that were sent to the client and have no outcome yet, by id.
// Each channel has room for its outcome. Once ended is set, no call is added.
type program struct {
	withdraw []func() // one for each offer
	offered  bool     // an offer was accepted
	cancels  bool     // the client wants to hear of calls that nobody waits for any more
	last     uint64   // id
	waiting  map[uint64]chan<- reply
	ended    bool
}

func (p *program) serving() bool { return p != nil && p.offered }
func (p *program) busy() bool    { return p != nil && len(p.waiting) > 0 }

// serves reports whether the client serves methods.
func (c *conn) serves() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.program.serving()
}

// offer answers mesh.Serve.
func (c *conn) offer(params []byte) reply {
	offer, err := readOffer(params)
	if err != nil {
		return reply{err: rpc.AsError(err)}
	}
	if c.g.cfg.Offer == nil || !c.who.MayServe {
		return reply{err: rpc.Errorf(rpc.PermissionDenied,
			"only programs on the host of node %s may serve methods here; connect by its own address, 127.0.0.1 or its socket", c.g.cfg.Self)}
	}
	if may := c.g.cfg.MayOffer; may != nil {
		if err := may(c.ctx, rpc.Info{Method: serveMethod, Caller: c.who.Identity}, offer.services); err != nil {
			return reply{err: rpc.AsError(err)}
		}
	}
	c.mu.Lock()
	if c.program == nil {
		c.program = &program{waiting: make(map[uint64]chan<- reply)}
	}
	c.program.cancels = c.program.cancels || offer.cancels
	c.mu.Unlock()
	withdraw, err := c.g.cfg.Offer(offer.services, c.do)
	if err != nil {
		return reply{err: rpc.AsError(err)}
	}
	c.mu.Lock()
	gone := c.program.ended || c.parting != nil
	c.program.offered = true
	if !gone {
		c.program.withdraw = append(c.program.withdraw, withdraw)
	}
	c.mu.Unlock()
	if gone {
		withdraw()
	}
	return replyOf(wire.AppendStr(wire.AppendStr(wire.AppendMapHeader(nil, 1), "node"), c.g.cfg.Self), false)
}

// do carries one call to the client's program. If the connection ends first, the outcome is
// unknown.
func (c *conn) do(ctx context.Context, method string, req []byte) ([]byte, error) {
	outcome := make(chan reply, 1)
	id, err := c.ask(ctx, method, req, outcome)
	if err != nil {
		return nil, err
	}
	select {
	case r := <-outcome:
		if r.err != nil {
			return nil, r.err
		}
		return r.body, nil
	case <-ctx.Done():
		c.abandon(id)
		return nil, ctx.Err()
	}
}

// ask queues a request for the client. Its error means that the client did not get it.
func (c *conn) ask(ctx context.Context, method string, req []byte, outcome chan<- reply) (id uint64, err error) {
	arg := replyOf(req, false)
	about := appendAbout(nil, ctx)
	size := arg.size() + len(method) + len(about)
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.program
	switch {
	case p.ended || c.err != nil || c.parting != nil:
		return 0, dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "the program that serves %s is leaving", method), true)
	case !c.holdLocked(size):
		return 0, dispatch.MarkNotExecuted(rpc.Errorf(rpc.ResourceExhausted, "the program that serves %s has too much to read", method), true)
	}
	p.last++
	p.waiting[p.last] = outcome
	c.out.queue = append(arg.appendValue(wire.AppendRPCRequest(c.out.queue, p.last, method)), about...)
	c.out.queuedHeld += size
	c.changed.Broadcast()
	return p.last, nil
}

// answered takes a message as the answer to a call. It returns false if it is none. An answer that
// nobody waits for is dropped, because its call may have been cancelled.
func (c *conn) answered(msg []byte) bool {
	id, failure, result, ok := wire.ParseRPCResponse(msg)
	if !ok {
		return false
	}
	r := reply{body: append([]byte(nil), result...)} // a copy, because the inbox reuses its buffer
	if !wire.IsNil(failure) {
		r = reply{err: errorOf(failure)}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if outcome := c.program.waiting[id]; outcome != nil {
		outcome <- r
		delete(c.program.waiting, id)
	}
	return true
}

// abandon forgets a call whose caller waits no more.
func (c *conn) abandon(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.program.waiting[id] == nil {
		return
	}
	delete(c.program.waiting, id)
	if c.parting != nil {
		c.wakeLocked()
	}
	const size = 64
	if c.program.cancels && c.err == nil && c.holdLocked(size) {
		c.out.queue = wire.AppendUint(wire.AppendRPCNotification(c.out.queue, cancelMethod), id)
		c.out.queuedHeld += size
		c.changed.Broadcast()
	}
}

// withdraw makes the node serve nothing more with the client's program.
func (c *conn) withdraw() {
	c.mu.Lock()
	var all []func()
	if c.program != nil {
		all, c.program.withdraw = c.program.withdraw, nil
	}
	c.mu.Unlock()
	for _, one := range all {
		one()
	}
}

// endProgram withdraws the program, whose answers are read no more, and ends its calls.
func (c *conn) endProgram() {
	c.mu.Lock()
	if c.program != nil {
		c.program.ended = true
		for id, outcome := range c.program.waiting {
			outcome <- reply{err: rpc.Errorf(rpc.Unavailable, "the program that served the call has disconnected")}
			delete(c.program.waiting, id)
		}
	}
	c.mu.Unlock()
	c.withdraw()
}
